/* A guest that drives virtio-scsi and has a guest agent. typical_guest.py describes it.
 *
 * The drivers use the legacy interface of the specification "Virtual I/O Device (VIRTIO) 1.1".
 * typical_guest.py defines the constants that both files need. Disk addresses are in sectors.
 */

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;

/* The boot sector loads the rest, and enters protected mode. It clears the variables. The settings follow it. */
asm(".code16\n"
    "    xor %ax, %ax; mov %ax, %ds; mov %ax, %ss; mov $0x6000, %esp\n"
    "    mov $packet, %si; mov $0x42, %ah; int $0x13\n"
    "    cli; lgdt segments; mov $1, %ax; lmsw %ax; ljmp $8, $1f\n"
    ".code32\n"
    "1:  mov $16, %ax; mov %ax, %ds; mov %ax, %es; mov %ax, %ss\n"
    "    mov $0x200000, %edi; mov $_end, %ecx; sub %edi, %ecx; xor %eax, %eax; cld; rep stosb\n"
    "    jmp run\n"
    /* An interrupt only ends the hlt in `idle`, and returns with interrupts off. */
    "on_timer: incl ticks\n"
    "on_device: andl $~0x200, 8(%esp); iret\n"
    "packet: .word 16, 31, 0x7e00, 0; .quad 1\n"
    "segments: .word 23; .long segments; .word 0; .quad 0x00cf9b000000ffff, 0x00cf93000000ffff\n"
    ".org 510; .word 0xaa55\n"
    "settings: .space 64\n");

enum { BLOCK_WORDS = 1024, BLOCK_SECTORS = 8, GIB_SECTORS = 1 << 21, FOR_EVER = 0xffffffff };

struct load { u32 depth, pause_ticks, count, plain_sectors; };
extern const struct { u32 sectors, places, stride; struct load load; } settings;
struct report { u32 ready, boot, found, done, left, damaged, errors, freezes, frozen, fstrims; };
#define report (*(volatile struct report *)REPORT)

static struct load load;
volatile u32 ticks;

/* The machine */

#define PORT_ACCESS(bits)                                                                 \
    static void out##bits(u16 port, u##bits value) {                                      \
        asm volatile("out %0, %1" : : "a"(value), "d"(port) : "memory");                  \
    }                                                                                     \
    static u##bits in##bits(u16 port) {                                                   \
        u##bits value;                                                                    \
        asm volatile("in %1, %0" : "=a"(value) : "d"(port) : "memory");                   \
        return value;                                                                     \
    }
PORT_ACCESS(8) PORT_ACCESS(16) PORT_ACCESS(32)

enum { PIC1 = 0x20, PIC2 = 0xa0, END_OF_INTERRUPT = 0x20, PCI_ADDRESS = 0xcf8, PCI_DATA = 0xcfc, BUSES = 8 };
enum { PM1_STATUS = 0x600, PM1_ENABLE = 0x602, PM1_CONTROL = 0x604, POWER_BUTTON = 0x100, POWER_OFF = 0x2000 };
enum { SLOTS_TO_EJECT = 0xae04, EJECT = 0xae08, SELECT_BUS = 0xae10 };

static void set_up_interrupts(void) {
    extern char on_timer[], on_device[];
    static struct gate { u16 low, segment, type, high; } gates[256];
    for (u32 vector = 0; vector < 256; vector++)
        gates[vector] = (struct gate){(u32)(vector == 8 ? on_timer : on_device), 8, 0x8e00, 0};
    struct __attribute__((packed)) { u16 limit; void *base; } table = {sizeof gates - 1, gates};
    asm volatile("lidt %0" : : "m"(table) : "memory");
    out8(PIC1 + 1, 0xfa); /* the timer, and the second controller */
    out8(PIC2 + 1, 0xf3); /* PCI's lines 10 and 11 */
}

static void power_off(void) {
    for (;;)
        out16(PM1_CONTROL, POWER_OFF);
}

/* Obeys the power button, and releases the devices that the host wants to unplug. */
static void serve_acpi(void) {
    if (in16(PM1_STATUS) & POWER_BUTTON)
        power_off();
    for (u32 bus = 0; bus < BUSES; bus++) {
        out32(SELECT_BUS, bus);
        u32 slots = in32(SLOTS_TO_EJECT);
        if (slots)
            out32(EJECT, slots);
    }
}

/* Virtio */

enum { FEATURES = 4, QUEUE_PAGE = 8, QUEUE_SIZE = 12, QUEUE_SELECT = 14, NOTIFY = 16, STATUS = 18, ISR = 19 };
enum { HAS_DRIVER = 3, IS_READY = 7, HAS_NEXT = 1, DEVICE_WRITES = 2 };

struct descriptor { const void *address; u32 high, length; u16 flags, next; };
struct queue {
    struct descriptor descriptors[2048] __attribute__((aligned(4096))); /* up to 1024, and the two rings */
    volatile struct { u16 flags, index, heads[]; } *offered;
    volatile struct { u16 flags, index; struct { u32 head, length; } entries[]; } *used;
    u16 port, number, size, filled, head, next_index;
};
static struct queue disk, serial_control, from_host, to_host;

/* Resets the first device of a type. Returns its I/O port, or 0 if there is no such device. */
static u16 open_device(u32 type, u32 features) {
    for (u32 slot = 0; slot < 32 * BUSES; slot++) {
        u32 address = 1u << 31 | slot << 11;
        out32(PCI_ADDRESS, address);
        if (in32(PCI_DATA) != (type << 16 | 0x1af4))
            continue;
        out32(PCI_ADDRESS, address + 4);
        out16(PCI_DATA, 7); /* ports, memory and DMA */
        out32(PCI_ADDRESS, address + 16);
        u16 port = in32(PCI_DATA) & ~3;
        out8(port + STATUS, 0);
        out8(port + STATUS, HAS_DRIVER);
        out32(port + FEATURES, features);
        return port;
    }
    return 0;
}

static void open_queue(struct queue *queue, u16 port, u16 number) {
    out16(port + QUEUE_SELECT, number);
    queue->port = port;
    queue->number = number;
    queue->size = in16(port + QUEUE_SIZE);
    queue->offered = (void *)&queue->descriptors[queue->size];
    queue->used = (void *)(((u32)&queue->offered->heads[queue->size] + 4095) & ~4095);
    out32(port + QUEUE_PAGE, (u32)queue >> 12);
}

/* Adds a buffer to a request. A buffer without HAS_NEXT ends the request. */
static void add(struct queue *queue, const void *buffer, u32 length, u16 flags) {
    u16 at = queue->filled++;
    queue->descriptors[at] = (struct descriptor){buffer, 0, length, flags, at + 1};
    if (!(flags & HAS_NEXT)) {
        queue->offered->heads[queue->next_index++ % queue->size] = queue->head;
        queue->head = queue->filled;
    }
}

static void submit(struct queue *queue) {
    asm volatile("" : : : "memory");
    queue->offered->index = queue->next_index;
    queue->filled = queue->head = 0;
    out16(queue->port + NOTIFY, queue->number);
}

static int is_done(struct queue *queue) {
    int done = queue->used->index == queue->next_index;
    asm volatile("" : : : "memory");
    return done;
}

/* Waits for an interrupt, and acknowledges it. */
static void idle(void) {
    asm volatile("sti; hlt; cli" : : : "memory");
    in8(disk.port + ISR);
    if (to_host.port)
        in8(to_host.port + ISR);
    out8(PIC2, END_OF_INTERRUPT);
    out8(PIC1, END_OF_INTERRUPT);
}

static void complete(struct queue *queue) {
    submit(queue);
    while (!is_done(queue))
        idle();
}

/* SCSI */

enum { READ = 0x28, WRITE = 0x2a, FLUSH = 0x35, UNMAP = 0x42, UNIT_ATTENTION = 6 };

static struct command {
    struct __attribute__((packed)) {
        u8 lun[8], tag[8], attributes[3], code, flags;
        u32 sector;
        u8 group;
        u16 length;
        u8 rest[23];
    } request;
    struct { u8 lengths[10], status, response, sense[96]; } answer;
    u32 range[6], bytes, is_pending;
    void *data;
} commands[MAX_DEPTH];
static u32 queued;

/* Sends the queued commands at once, and repeats them until all have succeeded. */
static void finish(void) {
    for (u32 left = queued; left;) {
        for (struct command *each = commands; each < commands + queued; each++) {
            if (!each->is_pending)
                continue;
            int reads = each->request.code == READ;
            add(&disk, &each->request, sizeof each->request, HAS_NEXT);
            if (each->bytes && !reads)
                add(&disk, each->data, each->bytes, HAS_NEXT);
            add(&disk, &each->answer, sizeof each->answer, DEVICE_WRITES | (reads ? HAS_NEXT : 0));
            if (reads)
                add(&disk, each->data, each->bytes, DEVICE_WRITES);
        }
        complete(&disk);
        left = 0;
        for (struct command *each = commands; each < commands + queued; each++) {
            each->is_pending = each->answer.status || each->answer.response;
            left += each->is_pending;
            /* A unit attention only announces a reset or a new size. */
            if (each->answer.response || (each->answer.status && each->answer.sense[2] != UNIT_ATTENTION)) {
                report.errors++;
                idle();
            }
        }
    }
    queued = 0;
}

static struct command *enqueue(u8 code, u32 sector, u16 sectors, void *data) {
    if (queued == MAX_DEPTH)
        finish();
    struct command *command = &commands[queued++];
    command->request.lun[0] = 1;
    command->request.tag[0] = queued;
    command->request.code = code;
    command->request.sector = __builtin_bswap32(sector);
    command->request.length = __builtin_bswap16(sectors);
    command->data = data;
    command->bytes = 512 * sectors;
    command->is_pending = 1;
    return command;
}

static void execute(u8 code, u32 sector, u16 sectors, void *data) {
    enqueue(code, sector, sectors, data);
    finish();
}

static u32 min(u32 one, u32 other) { return one < other ? one : other; }

static void enqueue_trim(u32 first, u32 end) {
    for (; first < end; first += GIB_SECTORS) {
        struct command *command = enqueue(UNMAP, 0, sizeof command->range, 0);
        command->data = command->range;
        command->bytes = sizeof command->range;
        command->range[0] = __builtin_bswap32(22 << 16 | 16); /* the lengths of a list with one range */
        command->range[3] = __builtin_bswap32(first);
        command->range[4] = __builtin_bswap32(min(end - first, GIB_SECTORS));
    }
}

/* The load. Requests have the numbers from 1 on. The number 0 stands for zeroes. */

static u32 blocks[MAX_DEPTH][BLOCK_WORDS] __attribute__((aligned(4096)));
static u32 counter[BLOCK_WORDS] __attribute__((aligned(4096)));
static u32 plain_data[1 << 18] __attribute__((aligned(4096)));

static u32 sector_of(u32 number) { return FIRST_SECTOR + number * SCATTER % settings.places * settings.stride; }
static u32 previous(u32 number) { return number > settings.places ? number - settings.places : 0; }
static int is_trim(u32 number) { return number % TRIM_EVERY == 0; }

/* A disk may ignore a trim. */
static int may_leave(u32 number, u32 content) {
    return is_trim(number) ? content == 0 || content == previous(number) : content == number;
}

/* Checks the places of coming requests. Before a crash, the first of them may have run already. */
static void check(u32 first, u32 count) {
    for (u32 at = 0; at < count; at++)
        enqueue(READ, sector_of(first + at), BLOCK_SECTORS, blocks[at]);
    finish();
    for (u32 at = 0; at < count; at++) {
        u32 number = first + at, content = blocks[at][0];
        int has_run = number <= report.found + MAX_DEPTH && may_leave(number, content);
        int is_right = has_run || may_leave(previous(number), content);
        for (u32 word = 1; word < BLOCK_WORDS; word++)
            is_right &= blocks[at][word] == content;
        if (!is_right)
            report.damaged = sector_of(number);
    }
}

static void check_all(void) {
    for (u32 at = 0; at < settings.places; at += MAX_DEPTH)
        check(report.done + 1 + at, MAX_DEPTH);
}

static void fill(u32 *words, u32 count, u32 value) {
    while (count--)
        words[count] = value;
}

static void checked_round(u32 first, u32 count) {
    check(first, count);
    for (u32 at = 0; at < count; at++) {
        u32 number = first + at, sector = sector_of(number);
        fill(blocks[at], BLOCK_WORDS, number);
        if (is_trim(number))
            enqueue_trim(sector, sector + PLACE_SECTORS);
        else
            enqueue(WRITE, sector, BLOCK_SECTORS, blocks[at]);
    }
    finish();
    execute(FLUSH, 0, 0, 0);
    counter[0] = first + count - 1;
    execute(WRITE, COUNTER_SECTOR, BLOCK_SECTORS, counter);
    execute(FLUSH, 0, 0, 0);
}

static void plain_round(u32 first, u32 count) {
    if (!plain_data[1])
        fill(plain_data, sizeof plain_data / 4, report.boot | 1);
    plain_data[0] = first;
    for (u32 at = 0; at < count; at++)
        enqueue(WRITE, sector_of(first + at), load.plain_sectors, plain_data);
    finish();
    if (count == report.left || load.pause_ticks)
        execute(FLUSH, 0, 0, 0);
}

static void trim_free_space(void) {
    for (u32 place = 0; place < settings.places; place++) {
        u32 sector = FIRST_SECTOR + place * settings.stride;
        int is_last = place + 1 == settings.places;
        enqueue_trim(sector + PLACE_SECTORS, is_last ? settings.sectors : sector + settings.stride);
    }
    finish();
    report.fstrims++;
}

/* The guest agent */

static char received[256], line[256];
static u32 line_length;

/* Returns what follows a text in the request's line, or 0. */
static char *after(const char *text) {
    for (char *start = line; *start; start++)
        for (u32 at = 0; start[at] == text[at]; at++)
            if (!text[at + 1])
                return start + at + 1;
    return 0;
}

static u32 argument(const char *name) {
    u32 value = 0;
    for (char *digit = after(name); *digit >= '0' && *digit <= '9'; digit++)
        value = 10 * value + *digit - '0';
    return value;
}

static void say(const char *text, u16 flags) {
    u32 length = 0;
    while (text[length])
        length++;
    add(&to_host, text, length, flags);
}

/* Runs the request's command. Returns its result as JSON, or 0 for an unknown command. */
static const char *obey(void) {
    if (after("guest-sync-delimited")) {
        say("\xff", HAS_NEXT);
        after("}")[-1] = 0;
        return after("\"id\":");
    }
    if (after("guest-fsfreeze-freeze")) {
        report.freezes++;
        report.frozen = 1;
        return "1";
    }
    if (after("guest-fsfreeze-thaw")) {
        report.frozen = 0;
        return "1";
    }
    if (after("guest-fsfreeze-status"))
        return report.frozen ? "\"frozen\"" : "\"thawed\"";
    if (after("guest-fstrim")) {
        trim_free_space();
        return "{\"paths\":[]}";
    }
    if (after("guest-shutdown"))
        power_off();
    if (after("test-check")) {
        check_all();
        return "{}";
    }
    if (after("test-load")) {
        load.depth = argument("\"depth\":");
        load.pause_ticks = argument("\"pause_ticks\":");
        load.plain_sectors = argument("\"plain_sectors\":");
        report.left = argument("\"count\":");
        return "{}";
    }
    return after("guest-ping") ? "{}" : 0;
}

static void listen(void) {
    add(&from_host, received, sizeof received, DEVICE_WRITES);
    submit(&from_host);
}

static void serve_agent(void) {
    while (from_host.port && is_done(&from_host)) {
        u32 length = from_host.used->entries[(u16)(from_host.next_index - 1) % from_host.size].length;
        for (u32 at = 0; at < length; at++) {
            if (received[at] != '\n') {
                line[line_length] = received[at];
                line_length = min(line_length + 1, sizeof line - 1);
                continue;
            }
            line[line_length] = 0;
            line_length = 0;
            const char *result = obey();
            say(result ? "{\"return\":" : "{\"error\":", HAS_NEXT);
            say(result ? result : "{\"class\":\"CommandNotFound\",\"desc\":\"unknown command\"}", HAS_NEXT);
            say("}\n", 0);
            complete(&to_host);
        }
        listen();
    }
}

static void open_agent(void) {
    enum { SERIAL = 0x1003, MULTIPORT = 2, PORT_OPEN = 6 };
    static const struct { u32 port; u16 event, value; } opening = {1, PORT_OPEN, 1};
    u16 port = open_device(SERIAL, MULTIPORT);
    if (!port)
        return;
    open_queue(&serial_control, port, 3);
    open_queue(&from_host, port, 4);
    open_queue(&to_host, port, 5);
    out8(port + STATUS, IS_READY);
    add(&serial_control, &opening, sizeof opening, 0);
    complete(&serial_control);
    listen();
}

static void boot(void) {
    enum { SCSI = 0x1004, REQUEST_QUEUE = 2 };
    fill((u32 *)REPORT, sizeof report / 4, 0);
    report.boot = __builtin_ia32_rdtsc();
    set_up_interrupts();
    out16(PM1_ENABLE, POWER_BUTTON);
    open_queue(&disk, open_device(SCSI, 0), REQUEST_QUEUE);
    out8(disk.port + STATUS, IS_READY);
    open_agent();
    load = settings.load;
    report.left = load.count;
    execute(READ, COUNTER_SECTOR, BLOCK_SECTORS, counter);
    report.done = report.found = counter[0];
    if (!load.plain_sectors)
        check_all();
    report.ready = MAGIC;
}

void run(void) {
    boot();
    for (u32 last_round = 0, last_tick = 0;;) {
        if (last_tick != ticks)
            serve_acpi();
        last_tick = ticks;
        serve_agent();
        if (report.frozen || !report.left || ticks - last_round < load.pause_ticks) {
            idle();
            continue;
        }
        u32 count = min(load.depth, report.left);
        (load.plain_sectors ? plain_round : checked_round)(report.done + 1, count);
        report.done += count;
        if (report.left != FOR_EVER)
            report.left -= count;
        last_round = ticks;
    }
}
