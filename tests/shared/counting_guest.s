# A boot sector that counts, and writes each number to its disks. counting_guest.py describes it.

    .code16
    .intel_syntax noprefix

    .set SLOTS, 128
    .set SLOT_SHIFT, 7              # a slot has 128 sectors, which is one cluster of qcow2
    .set BUFFER, 0x8000
    .set PM1_STATUS, 0x600          # ACPI's registers, where SeaBIOS puts them
    .set PM1_ENABLE, 0x602
    .set PM1_CONTROL, 0x604
    .set POWER_BUTTON, 0x100
    .set POWER_OFF, 0x2000

    # The report, which the test reads from the guest's memory. SeaBIOS has zeroed it.
    .set READY, 0x9000
    .set BOOT, READY + 4
    .set FLUSHED, READY + 8
    .set DAMAGED, READY + 12
    .set ERRORS, READY + 16
    .set FOUND, READY + 20          # one number for each disk

# In the whole program, ebx is the number and edi is the disk.
    xor ax, ax
    mov ds, ax
    mov ss, ax
    mov sp, 0x6000
    sti
    mov dx, PM1_ENABLE
    mov ax, POWER_BUTTON
    out dx, ax
    rdtsc
    mov [BOOT], eax

    # Find each disk's highest number, and continue after the lowest of these.
    or ebp, -1
    xor edi, edi
scan_disk:
    xor ebx, ebx
scan_slot:
    call read
    cmp eax, [FOUND + 4 * edi]
    jbe 1f
    mov [FOUND + 4 * edi], eax
1:  inc bx
    cmp bx, SLOTS
    jb scan_slot
    cmp ebp, [FOUND + 4 * edi]
    cmova ebp, [FOUND + 4 * edi]
    inc di
    cmp di, DISKS
    jb scan_disk
    mov ebx, ebp

count:
    mov [FLUSHED], ebx
    mov dword ptr [READY], MAGIC
    .rept 4
    hlt                             # the timer ticks 18 times a second
    .endr
    mov dx, PM1_STATUS
    in ax, dx
    test ax, POWER_BUTTON
    jnz power_off
    inc ebx
    xor edi, edi
write_disk:
    # The slot must hold the previous round's number, or this number if a crash came between two disks.
    call read
    mov ecx, ebx
    sub ecx, SLOTS
    jae 1f
    xor ecx, ecx
1:  cmp eax, ecx
    je 2f
    cmp eax, ebx
    je 2f
    mov [DAMAGED], ebx
2:  mov [BUFFER], ebx
    mov ah, 0x43
    call transfer
    inc di
    cmp di, DISKS
    jb write_disk
    jmp count

power_off:
    mov dx, PM1_CONTROL
    mov ax, POWER_OFF
    out dx, ax
    hlt
    jmp power_off

# Returns the content of the number's slot in eax.
read:
    mov ah, 0x42
    call transfer
    mov eax, [BUFFER]
    ret

# Calls the BIOS's disk function ah for the number's slot, until it succeeds.
transfer:
    pushad
    and ebx, SLOTS - 1
    inc bx
    shl ebx, SLOT_SHIFT
    xor ecx, ecx
    push ecx                        # the disk address packet: sector, buffer, count and size
    push ebx
    push cx
    push BUFFER
    push 1
    push 16
    mov si, sp
    lea dx, [di + 0x80]
    mov al, 0
    int 0x13
    lea sp, [esp + 16]
    popad
    jc 1f
    ret
1:  inc dword ptr [ERRORS]
    hlt
    jmp transfer

    .org 510
    .word 0xaa55
