#!/bin/sh
# The work of the guest in fio_guest.py. Its reports go to the serial port.
KEPT=4 # the number of files that wait for their second verification

fail() {
    while :; do
        echo "FAILED $1: $(tail -c 2000 /run/log | tr '\n' ' ') $(dmesg | tail -n 8 | tr '\n' ' ')"
        sleep 1
    done
}

# Runs fio on a pass's file. Each block names its pass and its offset, so old data never verifies.
# A file needs a process of its own, because a job's random offsets depend on its place among the jobs.
fio() {
    number=$1 && shift
    chroot /disk /usr/bin/fio --thread --clocksource=clock_gettime --eta=never --name="pass$number" \
        --filename="/files/$number" --randseed="$number" \
        --ioengine=libaio --direct=1 --iodepth=16 --rw=randwrite --bs=8k --size=256m --io_size=4m \
        --verify=pattern --verify_pattern="$(printf 0xf1%06x "$number")%o" --verify_fatal=1 \
        --verify_state_save=0 "$@" >/dev/null 2>>/run/log
}

mkdir /disk
until device=$(findfs LABEL=fio); do sleep 1; done
mount -t ext4 -o noatime,noinit_itable,errors=remount-ro "$device" /disk 2>/run/log || fail "mount"
for folder in dev proc sys; do mount --bind /$folder /disk/$folder; done

found=$(cat /disk/passes)
for pass in $(seq "$found" | tail -n $KEPT); do
    fio "$pass" --verify_only || fail "the verification after the boot"
done
rm -f "/disk/files/$((found - KEPT))" "/disk/files/$((found + 1))"

boot=$(cat /proc/sys/kernel/random/boot_id)
pass=$found
echo "$pass" >/run/passes
while sleep 1; do
    read -r passes </run/passes && echo "boot $boot found $found passes $passes."
done &
reporter=$!

one_pass() {
    oldest=$((pass - KEPT))
    { sleep 4; fstrim /disk 2>>/run/log; } &
    # An emulated processor is slow, so the guest rests between its bursts of writes.
    fio $pass --thinktime=300ms --thinktime_blocks=16 --fsync=100 --end_fsync=1 && wait $! || return
    [ $oldest -lt 1 ] || fio $oldest --verify_only || return
    echo $pass >/disk/passes.new && sync && mv /disk/passes.new /disk/passes && sync || return
    rm -f /disk/files/$oldest && sync
    ! dmesg | grep -E 'I/O error|EXT4-fs error|blocked for more than' >/run/log
}

while pass=$((pass + 1)) && one_pass; do echo $pass >/run/passes; done
kill $reporter
fail "pass $pass"
