/*
 * faulty_disk.c: a library to preload, which makes a server's writes or reads of some files fail.
 *
 * The file that FAULT_FILE names says "quota TEXT" or "unreadable TEXT". That applies to the files whose path has TEXT.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static int
fails(int fd, const char *fault, int error)
{
	const int saved = errno;
	const int file = open(getenv("FAULT_FILE"), O_RDONLY);
	const size_t length = strlen(fault);
	char text[500] = "";
	char path[500] = "";
	char link[40];
	int does = 0;

	if (file >= 0)
	{
		snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
		does = read(file, text, sizeof(text) - 1) > 0 && strncmp(text, fault, length) == 0 &&
			   readlink(link, path, sizeof(path) - 1) > 0 && strstr(path, text + length) != NULL;
		close(file);
	}
	errno = does ? error : saved;
	return does;
}

ssize_t
pwritev(int fd, const struct iovec *parts, int count, off_t at)
{
	return fails(fd, "quota ", EDQUOT) ? -1 : syscall(SYS_pwritev, fd, parts, count, at, 0);
}

ssize_t
pwrite(int fd, const void *data, size_t size, off_t at)
{
	return pwritev(fd, &(struct iovec){(void *) data, size}, 1, at);
}

ssize_t
preadv(int fd, const struct iovec *parts, int count, off_t at)
{
	return fails(fd, "unreadable ", EIO) ? -1 : syscall(SYS_preadv, fd, parts, count, at, 0);
}

ssize_t
pread(int fd, void *data, size_t size, off_t at)
{
	return preadv(fd, &(struct iovec){data, size}, 1, at);
}

/* The relation cache's init file is written through stdio. */
size_t
fwrite(const void *data, size_t size, size_t count, FILE *stream)
{
	return fails(fileno(stream), "quota ", EDQUOT) ? 0 : (fwrite_unlocked) (data, size, count, stream);
}
