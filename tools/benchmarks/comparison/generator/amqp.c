/* AMQP 0-9-1, for a quorum queue of RabbitMQ. Producers publish persistent messages, and wait for
 * publisher confirms. A consumer has a prefetch of one message. AMQP has no reply to a consumer's
 * acknowledgement, so a message counts when its acknowledgement is sent. */

#include <stdlib.h>
#include <string.h>

#include "load.h"

enum { METHOD_FRAME = 1, HEADER_FRAME = 2, BODY_FRAME = 3, FRAME_END = 0xce };
enum { SIZE_AT = 3, PAYLOAD_AT = 7, FRAME_OVERHEAD = 8, FRAME_BYTES_MAX = 131072 };
enum { CONTROL_CHANNEL = 0, CHANNEL = 1 };
enum { BASIC_CLASS = 60, HAS_DELIVERY_MODE = 0x1000, PERSISTENT = 2, DURABLE = 2 };

#define METHOD(class, number) ((class) << 16 | (number))
enum {
    CONNECTION_START = METHOD(10, 10), CONNECTION_START_OK = METHOD(10, 11),
    CONNECTION_TUNE = METHOD(10, 30), CONNECTION_TUNE_OK = METHOD(10, 31),
    CONNECTION_OPEN = METHOD(10, 40), CONNECTION_OPEN_OK = METHOD(10, 41),
    CHANNEL_OPEN = METHOD(20, 10), CHANNEL_OPEN_OK = METHOD(20, 11),
    QUEUE_DECLARE = METHOD(50, 10), QUEUE_DECLARE_OK = METHOD(50, 11),
    BASIC_QOS = METHOD(60, 10), BASIC_QOS_OK = METHOD(60, 11),
    BASIC_CONSUME = METHOD(60, 20), BASIC_CONSUME_OK = METHOD(60, 21),
    BASIC_PUBLISH = METHOD(60, 40), BASIC_DELIVER = METHOD(60, 60), BASIC_ACK = METHOD(60, 80),
    CONFIRM_SELECT = METHOD(85, 10), CONFIRM_SELECT_OK = METHOD(85, 11),
};

/* A confirm can cover all earlier messages, and confirms can arrive out of order. */
typedef struct {
    Buffer is_confirmed;    /* one byte for each published message */
    size_t first_open;      /* all before it are confirmed */
} Confirms;

static size_t begin_frame(Buffer *output, int type, int channel) {
    size_t start = output->size;
    put_number(output, 1, type);
    put_number(output, 2, channel);
    put_number(output, 4, 0);       /* the size follows later */
    return start;
}

static void end_frame(Buffer *output, size_t start) {
    write_number(output->data + start + SIZE_AT, 4, output->size - start - PAYLOAD_AT);
    put_number(output, 1, FRAME_END);
}

static size_t begin_method(Buffer *output, int channel, int method) {
    size_t start = begin_frame(output, METHOD_FRAME, channel);
    put_number(output, 4, method);
    return start;
}

static void put_long_string(Buffer *output, const void *data, size_t size) {
    put_number(output, 4, size);
    put_bytes(output, data, size);
}

/* --- the handshake, in its order */

static void open_connection(Connection *connection) {
    connection->state = calloc(1, sizeof(Confirms));
    put_bytes(&connection->output, "AMQP\0\0\x09\x01", 8);
}

static void log_in(Buffer *output) {
    static const char credentials[] = "\0guest\0guest";
    size_t start = begin_method(output, CONTROL_CHANNEL, CONNECTION_START_OK);
    put_number(output, 4, 0);       /* no client properties */
    put_short_string(output, "PLAIN");
    put_long_string(output, credentials, sizeof credentials - 1);
    put_short_string(output, "en_US");
    end_frame(output, start);
}

static void tune_and_open(Buffer *output) {
    size_t start = begin_method(output, CONTROL_CHANNEL, CONNECTION_TUNE_OK);
    put_number(output, 2, CHANNEL);
    put_number(output, 4, FRAME_BYTES_MAX);
    put_number(output, 2, 0);       /* no heartbeats */
    end_frame(output, start);

    start = begin_method(output, CONTROL_CHANNEL, CONNECTION_OPEN);
    put_short_string(output, "/");
    put_number(output, 2, 0);       /* reserved */
    end_frame(output, start);
}

static void open_channel(Buffer *output) {
    size_t start = begin_method(output, CHANNEL, CHANNEL_OPEN);
    put_number(output, 1, 0);       /* reserved */
    end_frame(output, start);
}

/* The queue's leader will be on the node of this connection. */
static void declare_queue(Buffer *output) {
    Buffer table = {0};
    put_short_string(&table, "x-queue-type");
    put_number(&table, 1, 'S');
    put_long_string(&table, "quorum", strlen("quorum"));

    size_t start = begin_method(output, CHANNEL, QUEUE_DECLARE);
    put_number(output, 2, 0);       /* reserved */
    put_short_string(output, QUEUE);
    put_number(output, 1, DURABLE);
    put_long_string(output, table.data, table.size);
    end_frame(output, start);
    free(table.data);
}

static void ask_for_confirms(Buffer *output) {
    size_t start = begin_method(output, CHANNEL, CONFIRM_SELECT);
    put_number(output, 1, 0);       /* no flags */
    end_frame(output, start);
}

static void limit_prefetch(Buffer *output) {
    size_t start = begin_method(output, CHANNEL, BASIC_QOS);
    put_number(output, 4, 0);       /* no limit on bytes */
    put_number(output, 2, 1);       /* messages */
    put_number(output, 1, 0);       /* no flags */
    end_frame(output, start);
}

static void consume(Buffer *output) {
    size_t start = begin_method(output, CHANNEL, BASIC_CONSUME);
    put_number(output, 2, 0);       /* reserved */
    put_short_string(output, QUEUE);
    put_short_string(output, "load");
    put_number(output, 1, 0);       /* no flags */
    put_number(output, 4, 0);       /* no arguments */
    end_frame(output, start);
}

/* --- messages */

static void publish(Buffer *output) {
    size_t start = begin_method(output, CHANNEL, BASIC_PUBLISH);
    put_number(output, 2, 0);       /* reserved */
    put_short_string(output, "");   /* the default exchange */
    put_short_string(output, QUEUE);
    put_number(output, 1, 0);       /* no flags */
    end_frame(output, start);

    start = begin_frame(output, HEADER_FRAME, CHANNEL);
    put_number(output, 2, BASIC_CLASS);
    put_number(output, 2, 0);       /* reserved */
    put_number(output, 8, message.size);
    put_number(output, 2, HAS_DELIVERY_MODE);
    put_number(output, 1, PERSISTENT);
    end_frame(output, start);

    size_t piece_max = FRAME_BYTES_MAX - FRAME_OVERHEAD;
    for (size_t at = 0; at < message.size; at += piece_max) {
        size_t left = message.size - at;
        start = begin_frame(output, BODY_FRAME, CHANNEL);
        put_bytes(output, message.data + at, left < piece_max ? left : piece_max);
        end_frame(output, start);
    }
}

static void submit(Connection *connection, int count) {
    if (connection->role == CONSUMER) {
        return;     /* the server delivers without being asked */
    }
    Confirms *confirms = connection->state;
    for (int number = 0; number < count; number++) {
        publish(&connection->output);
        put_number(&confirms->is_confirmed, 1, false);
    }
}

static void on_confirm(Connection *connection, const uint8_t *fields) {
    Confirms *confirms = connection->state;
    size_t end = read_number(fields, 8);        /* delivery tags begin at 1 */
    bool covers_earlier = fields[8];
    for (size_t at = covers_earlier ? confirms->first_open : end - 1; at < end; at++) {
        if (!confirms->is_confirmed.data[at]) {
            confirms->is_confirmed.data[at] = true;
            finish(connection, 1);
        }
    }
    if (covers_earlier) {
        confirms->first_open = end;
    }
}

static void on_delivery(Connection *connection, const uint8_t *fields) {
    const uint8_t *delivery_tag = fields + 1 + fields[0];       /* after the consumer's name */
    size_t start = begin_method(&connection->output, CHANNEL, BASIC_ACK);
    put_bytes(&connection->output, delivery_tag, 8);
    put_number(&connection->output, 1, 0);      /* no flags */
    end_frame(&connection->output, start);
    finish(connection, 1);
}

static void on_method(Connection *connection, int method, const uint8_t *fields) {
    Buffer *output = &connection->output;
    switch (method) {
    case CONNECTION_START:
        log_in(output);
        break;
    case CONNECTION_TUNE:
        tune_and_open(output);
        break;
    case CONNECTION_OPEN_OK:
        open_channel(output);
        break;
    case CHANNEL_OPEN_OK:
        declare_queue(output);
        break;
    case QUEUE_DECLARE_OK:
        if (connection->role == PRODUCER) {
            ask_for_confirms(output);
        } else {
            limit_prefetch(output);
        }
        break;
    case BASIC_QOS_OK:
        consume(output);
        break;
    case CONFIRM_SELECT_OK:
    case BASIC_CONSUME_OK:
        connection->is_ready = true;
        break;
    case BASIC_ACK:
        on_confirm(connection, fields);
        break;
    case BASIC_DELIVER:
        on_delivery(connection, fields);
        break;
    default:
        fail("the server sent the AMQP method %d.%d", method >> 16, method & 0xffff);
    }
}

static size_t receive(Connection *connection, const uint8_t *frame, size_t size) {
    if (size < FRAME_OVERHEAD || size < FRAME_OVERHEAD + read_number(frame + SIZE_AT, 4)) {
        return 0;
    }
    if (frame[0] == METHOD_FRAME) {
        on_method(connection, read_number(frame + PAYLOAD_AT, 4), frame + PAYLOAD_AT + 4);
    }
    return FRAME_OVERHEAD + read_number(frame + SIZE_AT, 4);
}

const Protocol amqp = {"amqp", open_connection, submit, receive};
