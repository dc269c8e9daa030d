/* PostgreSQL's header for the operating system: what libpq expects of POSIX and WASI lacks. */
#pragma once
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

/* libpq never jumps, but c.h includes this header. */
#define _SETJMP_H

/* There is no database of users, so a connection must name its user. */
#define geteuid() 0
#include <pwd.h>
#define getpwuid_r(uid, entry, buffer, size, result) (*(result) = NULL, 0)

/* libpq refuses a key or password file that other users can read. A sandbox has one user, and a handler cannot change a mode. */
#include <sys/stat.h>
#undef S_IRWXG
#undef S_IRWXO
#define S_IRWXG 0
#define S_IRWXO 0

/* A write raises no SIGPIPE, so there is nothing to block. */
#define sigemptyset(set) 0
#define sigaddset(set, number) 0
#define sigismember(set, number) 0
#define sigpending(set) 0
#define sigwait(set, number) 0
#define pthread_sigmask(how, set, previous) 0

/* No path fits, so libpq refuses Unix sockets. The usual size would overflow wasi-libc's `sockaddr_storage`. */
#define _SYS_UN_H
struct sockaddr_un { sa_family_t sun_family; char sun_path[1]; };

/* No call returns this. */
#define EHOSTDOWN 1000
