"""A set of blocks behaves like a plain set of their numbers."""

import random

import pytest

from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet


def numbers(ranges):
    return {
        n for at, size in ranges if size for n in range(at // BLOCK_BYTES, -(-(at + size) // BLOCK_BYTES))
    }


@pytest.mark.parametrize("seed", range(30))
def test_it_agrees_with_a_set_of_numbers(seed):
    dice = random.Random(seed)
    first, second = (
        [(dice.randrange(20 << 20), dice.choice([0, 1, BLOCK_BYTES, 2_000_000])) for _ in range(seed)]
        for _ in range(2)
    )
    a, b = BlockSet.of(first), BlockSet.of(second)
    assert numbers((a | b).ranges()) == numbers(first) | numbers(second)
    assert numbers((a & b).ranges()) == numbers(first) & numbers(second)
    assert numbers((a - b).ranges()) == numbers(first) - numbers(second)
    assert {n for n in range(400) if n * BLOCK_BYTES + 5 in a} == numbers(first)
    assert a.size_bytes == len(numbers(first)) * BLOCK_BYTES
    assert BlockSet.unpack(a.pack()) == a
    assert len(list(a.ranges())) == sum(n - 1 not in numbers(first) for n in numbers(first))


def test_ranges_end_with_the_disk():
    assert list(BlockSet.of([(0, 1), (1 << 20, 1)]).ranges(512)) == [(0, 512)]


@pytest.mark.parametrize("text", ["!", "AAAA", BlockSet(12345).pack()[:-4]])
def test_a_damaged_text_is_refused(text):
    with pytest.raises(ValueError, match=r"blocks|base64"):
        BlockSet.unpack(text)
