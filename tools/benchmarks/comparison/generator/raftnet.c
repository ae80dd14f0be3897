/* raftnet's protocol (protocol.md), with one session per connection. A consumer sends each
 * acknowledgement in one request with its next lease. A message counts when the reply arrives. */

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zlib.h>

#include "load.h"

enum { VERSION = 1, REQUEST = 16, REPLY = 17 };
enum { ENQUEUE = 1, LEASE = 9, ACK = 10 };
enum { FORM_ENQUEUED = 1, FORM_RESULTS = 2 };
enum { OK = 0, EMPTY = 1 };
enum { DONE = 0 };
/* Offsets in a frame. */
enum { CHECKSUM_AT = 4, VERSION_AT = 8, KIND_AT = 9, BODY_AT = 16, COUNT_AT = 24, FORM_AT = 28,
       RESULTS_AT = 29 };
/* Offsets in a result, which begins with its length. */
enum { STATUS_AT = 4, ITEM_AT = 9 };
enum { LENGTH_BYTES = 4, RECEIPT_BYTES = 16 };
enum { NO_WAIT = 0, WAIT_MS = 1000, LEASE_MS = 30000 };

typedef struct {
    uint64_t submitted;     /* sequence numbers */
    uint64_t answered;
} Session;

/* Append a length that `end_length` fills in, and return its place. */
static size_t begin_length(Buffer *output) {
    put_number(output, LENGTH_BYTES, 0);
    return output->size - LENGTH_BYTES;
}

static void end_length(Buffer *output, size_t start) {
    write_number(output->data + start, LENGTH_BYTES, output->size - start - LENGTH_BYTES);
}

static size_t begin_request(Connection *connection, int count) {
    Session *session = connection->state;
    Buffer *output = &connection->output;
    size_t start = begin_length(output);
    put_number(output, 4, 0);                       /* the checksum follows later */
    put_number(output, 1, VERSION);
    put_number(output, 1, REQUEST);
    put_number(output, 2, 0);
    put_number(output, 4, session->submitted + 1);  /* request id */
    put_number(output, 8, getpid());                /* session id, in two halves */
    put_number(output, 8, connection->number);
    put_number(output, 8, session->submitted + 1);
    put_number(output, 8, session->answered);
    put_number(output, 4, count);
    session->submitted += count;
    return start;
}

static void end_request(Buffer *output, size_t start) {
    uint8_t *frame = output->data + start;
    end_length(output, start);
    write_number(frame + CHECKSUM_AT, 4,
                 crc32(0, frame + VERSION_AT, output->size - start - VERSION_AT));
}

static void put_enqueue(Buffer *output) {
    size_t start = begin_length(output);
    put_number(output, 1, ENQUEUE);
    put_short_string(output, QUEUE);
    put_number(output, 4, 1);           /* count */
    put_number(output, 4, message.size);
    put_bytes(output, message.data, message.size);
    end_length(output, start);
}

static void put_lease(Buffer *output, int wait_ms) {
    size_t start = begin_length(output);
    put_number(output, 1, LEASE);
    put_short_string(output, QUEUE);
    put_number(output, 4, 1);           /* count */
    put_number(output, 4, wait_ms);
    put_number(output, 8, LEASE_MS);
    put_short_string(output, "load");   /* consumer */
    end_length(output, start);
}

static void put_ack(Buffer *output, const uint8_t *receipt) {
    size_t start = begin_length(output);
    put_number(output, 1, ACK);
    put_number(output, 4, 1);           /* count */
    put_bytes(output, receipt, RECEIPT_BYTES);
    end_length(output, start);
}

/* The lease does not wait, because that would delay the reply to the acknowledgement. */
static void acknowledge_and_lease(Connection *connection, const uint8_t *receipt) {
    size_t start = begin_request(connection, 2);
    put_ack(&connection->output, receipt);
    put_lease(&connection->output, NO_WAIT);
    end_request(&connection->output, start);
    connection->in_flight++;
}

static void open_session(Connection *connection) {
    connection->state = calloc(1, sizeof(Session));
    connection->is_ready = true;
}

static void submit(Connection *connection, int count) {
    size_t start = begin_request(connection, count);
    for (int number = 0; number < count; number++) {
        if (connection->role == PRODUCER) {
            put_enqueue(&connection->output);
        } else {
            put_lease(&connection->output, WAIT_MS);
        }
    }
    end_request(&connection->output, start);
}

static void on_acknowledged(Connection *connection, const uint8_t *result) {
    if (result[STATUS_AT] != OK || result[ITEM_AT] != DONE) {
        fail("an acknowledgement failed with the status %d", result[STATUS_AT]);
    }
    finish(connection, 1);
}

static void on_leased(Connection *connection, const uint8_t *result) {
    if (result[STATUS_AT] == OK) {
        acknowledge_and_lease(connection, result + ITEM_AT);
    } else if (result[STATUS_AT] == EMPTY) {
        submit(connection, 1);
    } else {
        fail("a lease failed with the status %d", result[STATUS_AT]);
    }
}

/* The last result is that of a lease. If there are two, the first is that of an acknowledgement. */
static void on_consumer_reply(Connection *connection, const uint8_t *result, int count) {
    if (count == 2) {
        on_acknowledged(connection, result);
        result += LENGTH_BYTES + read_number(result, LENGTH_BYTES);
    }
    on_leased(connection, result);
}

static size_t receive(Connection *connection, const uint8_t *frame, size_t size) {
    if (size < BODY_AT || size < LENGTH_BYTES + read_number(frame, LENGTH_BYTES)) {
        return 0;
    }
    if (frame[KIND_AT] != REPLY) {
        fail("the node refused a request with the code %d", (int)read_number(frame + BODY_AT, 2));
    }
    Session *session = connection->state;
    int count = read_number(frame + COUNT_AT, 4);
    session->answered += count;
    if (frame[FORM_AT] == FORM_ENQUEUED) {
        finish(connection, count);
    } else if (frame[FORM_AT] == FORM_RESULTS && connection->role == CONSUMER) {
        on_consumer_reply(connection, frame + RESULTS_AT, count);
    } else {
        fail("a request failed, with a reply of the form %d", frame[FORM_AT]);
    }
    return LENGTH_BYTES + read_number(frame, LENGTH_BYTES);
}

const Protocol raftnet = {"raftnet", open_session, submit, receive};
