/* The only process of the virtual machine. For each line of /sequences, it runs the calls on a new ext4, copies the
 * disk as it is at that moment, mounts the copy, which replays the journal, and prints the files.
 * tests/unit/faults/disk/ext4.py explains the calls, and runs them on the model. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/reboot.h>
#include <sys/stat.h>
#include <unistd.h>

#define KIB 1024
#define IS(name) (!strcmp(call, name))
static char buffer[16 << 20] __attribute__((aligned(4096)));
static int files[128];

static void require(int holds, const char *what) {
    if (!holds) perror(what), reboot(RB_AUTOBOOT);
}

/* O_DIRECT bypasses the page cache, so the copy has only what has reached the disk. */
static void copy_disk(const char *from, const char *to) {
    int source = open(from, O_RDONLY | O_DIRECT), target = open(to, O_WRONLY | O_DIRECT);
    require(read(source, buffer, sizeof buffer) == sizeof buffer, from);
    require(write(target, buffer, sizeof buffer) == sizeof buffer, to);
    close(source), close(target);
}

static void run_call(const char *text) {
    char call[16], name[16] = "", other[16] = "", fill = 0;
    int length = 0;
    sscanf(text, "%s %s %s %d %c", call, name, other, &length, &fill);
    int *file = &files[(int)name[0]], offset = KIB * atoi(other);
    length *= KIB;
    if IS("create") close(*file), *file = open(name, O_RDWR | O_CREAT | O_TRUNC, 0644);
    if IS("open") *file = open(name, O_RDONLY);
    if IS("close") close(*file), *file = -1;
    if IS("write") pwrite(*file, memset(buffer, fill == '_' ? 0 : fill, length), length, offset);
    if IS("truncate") ftruncate(*file, offset);
    if IS("allocate") fallocate(*file, 0, 0, offset);
    if IS("fsync") fsync(*file);
    if IS("fdatasync") fdatasync(*file);
    if IS("rename") rename(name, other);
    if IS("link") link(name, other);
    if IS("remove") unlink(name);
    if IS("mkdir") mkdir(name, 0755);
    if IS("sync") sync();
    if IS("msync") {
        void *pages = mmap(0, length, PROT_READ | PROT_WRITE, MAP_SHARED, *file, offset);
        msync(pages, length, MS_SYNC), munmap(pages, length);
    }
    /* The files' clock moves on, and writes that the call has begun complete. */
    usleep(fill == 'o' ? 0 : 15000);
}

static int print_file(const char *path, const struct stat *info, int kind) {
    if (!path[1] || strstr(path, "lost+found")) return 0;
    printf(" %s%c", path + 2, kind == FTW_D ? '/' : '=');
    int file = open(path, O_RDONLY);
    while (read(file, buffer, KIB) > 0) putchar(buffer[0] ? buffer[0] : '_');
    return close(file);
}

static void enter(const char *disk) { require(!mount(disk, "/disk", "ext4", 0, 0) && !chdir("/disk"), disk); }
static void leave(void) { require(!chdir("/") && !umount("/disk"), "umount"); }

int main(void) {
    const char *empty = "/dev/nvme0n1", *disk = "/dev/nvme0n2", *copy = "/dev/nvme0n3";
    mkdir("/disk", 0755), mount("dev", "/dev", "devtmpfs", 0, 0);
    while (access(empty, F_OK) || access(disk, F_OK) || access(copy, F_OK)) usleep(100000);
    FILE *sequences = fopen("/sequences", "r");
    for (char line[1024]; fgets(line, sizeof line, sequences);) {
        copy_disk(empty, disk), enter(disk), memset(files, -1, sizeof files);
        for (char *call = strtok(line, ";"); call; call = strtok(0, ";")) run_call(call);
        copy_disk(disk, copy);
        for (int name = 0; name < 128; name++) close(files[name]);
        leave(), enter(copy);
        printf("FILES"), ftw(".", print_file, 8), puts("");
        leave();
    }
    sleep(1), reboot(RB_AUTOBOOT);
}
