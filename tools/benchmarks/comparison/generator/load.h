/* A load generator that speaks the protocols of several systems, so that no system's result depends
 * on its client library. main.c has the event loop, and each protocol has a file of its own.
 * Any error ends the program, so every counted request has succeeded. */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define QUEUE "q"

typedef struct {
    uint8_t *data;
    size_t size;
    size_t capacity;
} Buffer;

typedef enum { PRODUCER, CONSUMER } Role;

typedef struct {
    int number;
    Role role;
    Buffer output;      /* the event loop sends what a protocol appends here */
    bool is_ready;      /* set by the protocol after its handshake */
    void *state;        /* the protocol's own */
    int in_flight;      /* a protocol adds the deliveries that it begins without `submit` */
    /* The rest belongs to the event loop. */
    int socket;
    Buffer input;
    size_t sent;        /* bytes of `output` */
    bool is_blocked;    /* the socket takes no more */
    double began;       /* the time of the latest request */
} Connection;

typedef struct {
    const char *name;
    void (*open)(Connection *);
    /* Begin so many enqueues, or for a consumer the delivery of one message. */
    void (*submit)(Connection *, int count);
    /* Handle the first frame, and return its size; 0 if it is incomplete. */
    size_t (*receive)(Connection *, const uint8_t *data, size_t size);
} Protocol;

extern const Protocol amqp, etcd, nats, raftnet;
extern Buffer message;      /* the body of every enqueue */

/* Count enqueues that were confirmed, or messages that were delivered and acknowledged. */
void finish(Connection *, int count);
_Noreturn void fail(const char *format, ...);

/* buffer.c; numbers are big-endian */
uint8_t *reserve(Buffer *, size_t size);
void put_bytes(Buffer *, const void *data, size_t size);
void put_text(Buffer *, const char *format, ...);
void put_number(Buffer *, int size, uint64_t value);
void put_short_string(Buffer *, const char *text);
void write_number(uint8_t *to, int size, uint64_t value);
uint64_t read_number(const uint8_t *from, int size);
