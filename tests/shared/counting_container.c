/* The only program of a counting container (counting_container.py): count FOLDER... */
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>

enum { MAX_VOLUMES = 4, KEPT_FILES = 20, PAUSE_US = 500000 };

static void end(int signal) { _exit(0); }

static unsigned slot(int ring, unsigned number) {
    unsigned found = 0;
    return pread(ring, &found, 4, number % SLOTS * SLOT_BYTES) == 4 ? found : 0;
}

/* Files come and go, so that e2fsck has something to check. */
static int store(int folder, int ring, unsigned number) {
    char name[16];
    sprintf(name, "%u", number - KEPT_FILES);
    unlinkat(folder, name, 0);
    sprintf(name, "%u", number);
    int file = openat(folder, name, O_WRONLY | O_CREAT, 0600), written = write(file, &number, 4);
    close(file);
    return written == 4 && pwrite(ring, &number, 4, number % SLOTS * SLOT_BYTES) == 4 && !fsync(ring);
}

int main(int argc, char **argv) {
    int volumes = argc - 1, folders[MAX_VOLUMES], rings[MAX_VOLUMES];
    unsigned boot, flushed = -1, damaged = 0, errors = 0;
    char found[64], *next = found;
    signal(SIGTERM, end);
    if (getrandom(&boot, 4, 0) != 4 || dup2(memfd_create("reports", 0), REPORTS) < 0) return 1;
    for (int i = 0; i < volumes; i++) {
        unsigned last = 0;
        folders[i] = open(argv[i + 1], O_RDONLY);
        rings[i] = openat(folders[i], "ring", O_RDWR | O_CREAT, 0600);
        for (unsigned n = 0; n < SLOTS; n++)
            if (slot(rings[i], n) > last) last = slot(rings[i], n);
        for (unsigned n = last; n && last - n < SLOTS; n--)
            if (slot(rings[i], n) != n) damaged = n;
        if (last < flushed) flushed = last;
        next += sprintf(next, " %u", last);
    }
    for (;; usleep(PAUSE_US)) {
        for (int i = 0; i < volumes && !errors; i++) errors += !store(folders[i], rings[i], flushed + 1);
        if (errors) usleep(PAUSE_US); /* a power cut in the lab may end the volumes' QEMU first */
        else flushed++;
        struct timespec now;
        clock_gettime(CLOCK_REALTIME, &now);
        dprintf(REPORTS, "%ld%09ld %u %u %u %u%s\n", now.tv_sec, now.tv_nsec, boot, flushed, damaged, errors, found);
    }
}
