/* load PROTOCOL PORT PRODUCERS CONSUMERS IN_FLIGHT MESSAGE_BYTES SECONDS
 *
 * Each producer keeps IN_FLIGHT enqueues in flight, and each consumer takes one message at a time.
 * All connect to PORT on loopback. After a warm-up, the program measures for SECONDS, and prints
 * one line of JSON. Its rate counts the consumers' messages, or without consumers the enqueues.
 * Its latencies are those of the enqueues, if IN_FLIGHT is 1. */

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>

#include "load.h"

#define WARM_UP_S 1.0
#define START_S_MAX 60.0
#define BACKLOG_MAX 1000        /* with consumers, producers pause at so many waiting messages */
#define READ_BYTES 65536
#define EVENTS_MAX 128
#define POLL_MS 10

Buffer message;

static const Protocol *protocol;
static int producers, consumers, in_flight_max;
static Connection *connections;
static int poller;
static long finished[2];        /* by role */
static Buffer latencies;        /* doubles, in seconds */

void fail(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    exit(1);
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

void finish(Connection *connection, int count) {
    connection->in_flight -= count;
    finished[connection->role] += count;
    if (connection->role == PRODUCER && in_flight_max == 1) {
        double latency = now() - connection->began;
        put_bytes(&latencies, &latency, sizeof latency);
    }
}

/* --- connections */

static void watch(Connection *connection, int operation) {
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = connection};
    if (connection->is_blocked) {
        event.events |= EPOLLOUT;
    }
    epoll_ctl(poller, operation, connection->socket, &event);
}

static void open_connection(Connection *connection, int port) {
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int enabled = 1;
    connection->socket = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(connection->socket, (struct sockaddr *)&address, sizeof address) < 0) {
        fail("cannot connect to port %d: %s", port, strerror(errno));
    }
    setsockopt(connection->socket, IPPROTO_TCP, TCP_NODELAY, &enabled, sizeof enabled);
    fcntl(connection->socket, F_SETFL, O_NONBLOCK);
    watch(connection, EPOLL_CTL_ADD);
    protocol->open(connection);
}

static void send_output(Connection *connection) {
    Buffer *output = &connection->output;
    if (output->size == 0) {
        return;
    }
    ssize_t count = send(connection->socket, output->data + connection->sent,
                         output->size - connection->sent, MSG_NOSIGNAL);
    if (count < 0 && errno != EAGAIN) {
        fail("cannot send: %s", strerror(errno));
    }
    if (count > 0) {
        connection->sent += count;
    }
    bool is_blocked = connection->sent < output->size;
    if (!is_blocked) {
        connection->sent = output->size = 0;
    }
    if (is_blocked != connection->is_blocked) {
        connection->is_blocked = is_blocked;
        watch(connection, EPOLL_CTL_MOD);
    }
}

static void receive_input(Connection *connection) {
    Buffer *input = &connection->input;
    ssize_t count = recv(connection->socket, reserve(input, READ_BYTES), READ_BYTES, 0);
    if (count <= 0) {
        fail("the server closed the connection");
    }
    input->size += count;
    size_t used = 0;
    while (used < input->size) {
        size_t size = protocol->receive(connection, input->data + used, input->size - used);
        if (size == 0) {
            break;
        }
        used += size;
    }
    input->size -= used;
    memmove(input->data, input->data + used, input->size);
}

static void submit_more(Connection *connection) {
    int limit = 1;
    if (connection->role == PRODUCER) {
        bool is_ahead = consumers > 0 && finished[PRODUCER] - finished[CONSUMER] >= BACKLOG_MAX;
        limit = is_ahead ? 0 : in_flight_max;
    }
    int count = limit - connection->in_flight;
    if (connection->is_ready && count > 0) {
        connection->in_flight += count;
        connection->began = now();
        protocol->submit(connection, count);
    }
}

/* --- the run */

static void turn(void) {
    for (int number = 0; number < producers + consumers; number++) {
        Connection *connection = &connections[number];
        submit_more(connection);
        if (!connection->is_blocked) {
            send_output(connection);
        }
    }
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(poller, events, EVENTS_MAX, POLL_MS);
    for (int at = 0; at < count; at++) {
        if (events[at].events & EPOLLOUT) {
            send_output(events[at].data.ptr);
        }
        if (events[at].events & ~EPOLLOUT) {
            receive_input(events[at].data.ptr);
        }
    }
}

static void run_for(double seconds) {
    double end = now() + seconds;
    while (now() < end) {
        turn();
    }
}

static void run_until_first(Role role) {
    double end = now() + START_S_MAX;
    while (finished[role] == 0) {
        if (now() > end) {
            fail("no request succeeded within %.0f s", START_S_MAX);
        }
        turn();
    }
}

static int compare_doubles(const void *left, const void *right) {
    double difference = *(const double *)left - *(const double *)right;
    return (difference > 0) - (difference < 0);
}

static double percentile_ms(double share) {
    double *values = (double *)latencies.data;
    size_t count = latencies.size / sizeof *values;
    if (count == 0) {
        return 0;
    }
    qsort(values, count, sizeof *values, compare_doubles);
    return 1000 * values[(size_t)(share * count)];
}

static const Protocol *find_protocol(const char *name) {
    const Protocol *all[] = {&amqp, &etcd, &nats, &raftnet};
    for (size_t at = 0; at < sizeof all / sizeof *all; at++) {
        if (strcmp(all[at]->name, name) == 0) {
            return all[at];
        }
    }
    fail("unknown protocol %s: use amqp, etcd, nats or raftnet", name);
}

int main(int count, char **arguments) {
    if (count != 8) {
        fail("usage: load PROTOCOL PORT PRODUCERS CONSUMERS IN_FLIGHT MESSAGE_BYTES SECONDS");
    }
    protocol = find_protocol(arguments[1]);
    int port = atoi(arguments[2]);
    producers = atoi(arguments[3]);
    consumers = atoi(arguments[4]);
    in_flight_max = atoi(arguments[5]);
    size_t message_bytes = atoi(arguments[6]);
    double seconds = atof(arguments[7]);

    while (message.size < message_bytes) {
        put_number(&message, 1, rand());
    }
    poller = epoll_create1(0);
    connections = calloc(producers + consumers, sizeof *connections);
    for (int number = 0; number < producers + consumers; number++) {
        connections[number].number = number;
        connections[number].role = number < producers ? PRODUCER : CONSUMER;
        open_connection(&connections[number], port);
    }

    Role counted = consumers > 0 ? CONSUMER : PRODUCER;
    run_until_first(counted);
    run_for(WARM_UP_S);
    long before = finished[counted];
    latencies.size = 0;
    run_for(seconds);
    printf("{\"per_s\": %.1f, \"p50_ms\": %.4f, \"p99_ms\": %.4f}\n",
           (finished[counted] - before) / seconds, percentile_ms(0.5), percentile_ms(0.99));
    return 0;
}
