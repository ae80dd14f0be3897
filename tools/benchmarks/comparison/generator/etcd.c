/* etcd's gRPC, over nghttp2. etcd has no queues, so an enqueue is a Put of a new key, and there are
 * no consumers. */

#include <nghttp2/nghttp2.h>
#include <stdlib.h>
#include <string.h>

#include "load.h"

enum { KEY_FIELD = 1, VALUE_FIELD = 2, LENGTH_DELIMITED = 2 };      /* of a PutRequest */
enum { GRPC_SIZE_AT = 1, GRPC_PREFIX_BYTES = 5 };

#define HEADER(name, value) \
    {(uint8_t *)name, (uint8_t *)value, sizeof name - 1, sizeof value - 1, NGHTTP2_NV_FLAG_NONE}

static const nghttp2_nv HEADERS[] = {
    HEADER(":method", "POST"),
    HEADER(":scheme", "http"),
    HEADER(":path", "/etcdserverpb.KV/Put"),
    HEADER(":authority", "localhost"),
    HEADER("content-type", "application/grpc"),
    HEADER("te", "trailers"),
};

typedef struct {
    Buffer body;
    size_t sent;
    bool has_succeeded;
} Call;

/* --- protobuf */

static void put_varint(Buffer *buffer, uint64_t value) {
    while (value >= 0x80) {
        put_number(buffer, 1, (value & 0x7f) | 0x80);
        value >>= 7;
    }
    put_number(buffer, 1, value);
}

static void put_field(Buffer *buffer, int field, const void *data, size_t size) {
    put_varint(buffer, field << 3 | LENGTH_DELIMITED);
    put_varint(buffer, size);
    put_bytes(buffer, data, size);
}

static Call *new_put(void) {
    static uint64_t keys;
    uint8_t key[8];
    write_number(key, sizeof key, ++keys);

    Call *call = calloc(1, sizeof *call);
    Buffer *body = &call->body;
    put_number(body, GRPC_PREFIX_BYTES, 0);     /* not compressed; the size follows later */
    put_field(body, KEY_FIELD, key, sizeof key);
    put_field(body, VALUE_FIELD, message.data, message.size);
    write_number(body->data + GRPC_SIZE_AT, 4, body->size - GRPC_PREFIX_BYTES);
    return call;
}

/* --- callbacks of nghttp2 */

static ssize_t read_body(nghttp2_session *session, int32_t stream, uint8_t *to, size_t room,
                         uint32_t *flags, nghttp2_data_source *source, void *connection) {
    Call *call = source->ptr;
    size_t size = call->body.size - call->sent;
    if (size <= room) {
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    } else {
        size = room;
    }
    memcpy(to, call->body.data + call->sent, size);
    call->sent += size;
    return size;
}

static int on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
                     size_t name_size, const uint8_t *value, size_t value_size, uint8_t flags,
                     void *connection) {
    Call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
    if (strcmp((const char *)name, "grpc-status") == 0) {
        call->has_succeeded = strcmp((const char *)value, "0") == 0;
    } else if (strcmp((const char *)name, "grpc-message") == 0 && value_size > 0) {
        fail("a Put failed: %s", value);
    }
    return 0;
}

static int on_close(nghttp2_session *session, int32_t stream, uint32_t error, void *connection) {
    Call *call = nghttp2_session_get_stream_user_data(session, stream);
    if (!call->has_succeeded) {
        fail("a Put failed: %s", nghttp2_http2_strerror(error));
    }
    free(call->body.data);
    free(call);
    finish(connection, 1);
    return 0;
}

/* --- the protocol */

static void collect_output(Connection *connection) {
    const uint8_t *data;
    ssize_t size;
    while ((size = nghttp2_session_mem_send(connection->state, &data)) > 0) {
        put_bytes(&connection->output, data, size);
    }
}

static void open_session(Connection *connection) {
    nghttp2_session_callbacks *callbacks;
    nghttp2_session *session;
    nghttp2_session_callbacks_new(&callbacks);
    nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
    nghttp2_session_client_new(&session, callbacks, connection);
    nghttp2_session_callbacks_del(callbacks);
    nghttp2_submit_settings(session, NGHTTP2_FLAG_NONE, NULL, 0);
    connection->state = session;
    connection->is_ready = true;
}

static void submit(Connection *connection, int count) {
    for (int number = 0; number < count; number++) {
        Call *call = new_put();
        nghttp2_data_provider body = {.source.ptr = call, .read_callback = read_body};
        nghttp2_submit_request(connection->state, NULL, HEADERS, sizeof HEADERS / sizeof *HEADERS,
                               &body, call);
    }
    collect_output(connection);
}

static size_t receive(Connection *connection, const uint8_t *data, size_t size) {
    ssize_t used = nghttp2_session_mem_recv(connection->state, data, size);
    if (used < 0) {
        fail("HTTP/2: %s", nghttp2_strerror(used));
    }
    collect_output(connection);
    return used;
}

const Protocol etcd = {"etcd", open_session, submit, receive};
