/* NATS JetStream, with the stream and the pull consumer that natspeer.py creates. A consumer sends
 * each acknowledgement together with its next pull. A message counts when the reply arrives. */

#define _GNU_SOURCE     /* for memmem */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "load.h"

enum { LINE_END_BYTES = 2, LINE_BYTES_MAX = 1024, WORDS_MAX = 6 };

static void publish(Connection *connection, const char *subject, const void *data, size_t size) {
    Buffer *output = &connection->output;
    put_text(output, "PUB %s _INBOX.%d %zu\r\n", subject, connection->number, size);
    put_bytes(output, data, size);
    put_text(output, "\r\n");
}

static void open_connection(Connection *connection) {
    Buffer *output = &connection->output;
    put_text(output, "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}\r\n");
    put_text(output, "SUB _INBOX.%d 1\r\n", connection->number);
    connection->is_ready = true;
}

static void submit(Connection *connection, int count) {
    for (int number = 0; number < count; number++) {
        if (connection->role == PRODUCER) {
            publish(connection, QUEUE, message.data, message.size);
        } else {
            publish(connection, "$JS.API.CONSUMER.MSG.NEXT." QUEUE ".load", "1", 1);
        }
    }
}

/* Handle a MSG, whose line is "MSG SUBJECT SID [REPLY_SUBJECT] SIZE". */
static void on_message(Connection *connection, char **words, int word_count, const uint8_t *payload,
                       size_t size) {
    bool is_delivery = word_count == 5;
    if (is_delivery) {
        publish(connection, words[3], "+ACK", strlen("+ACK"));
        submit(connection, 1);
        connection->in_flight++;
    } else if (memmem(payload, size, "\"error\"", strlen("\"error\"")) != NULL) {
        fail("a request failed: %.*s", (int)size, payload);
    } else {
        finish(connection, 1);
    }
}

static int split(char *line, char **words) {
    int count = 0;
    for (char *word = strtok(line, " \r"); word && count < WORDS_MAX; word = strtok(NULL, " \r")) {
        words[count++] = word;
    }
    return count;
}

static size_t receive(Connection *connection, const uint8_t *data, size_t size) {
    const uint8_t *line_end = memchr(data, '\n', size);
    if (line_end == NULL) {
        return 0;
    }
    size_t used = line_end + 1 - data;
    char line[LINE_BYTES_MAX];
    char *words[WORDS_MAX];
    snprintf(line, sizeof line, "%.*s", (int)used - 1, data);
    int word_count = split(line, words);
    if (strcmp(words[0], "MSG") == 0) {
        size_t payload_size = atol(words[word_count - 1]);
        if (size < used + payload_size + LINE_END_BYTES) {
            return 0;
        }
        on_message(connection, words, word_count, data + used, payload_size);
        used += payload_size + LINE_END_BYTES;
    } else if (strcmp(words[0], "PING") == 0) {
        put_text(&connection->output, "PONG\r\n");
    } else if (strcmp(words[0], "INFO") != 0) {     /* -ERR, or an HMSG with an error status */
        fail("the server sent: %.*s", (int)(size < 200 ? size : 200), data);
    }
    return used;
}

const Protocol nats = {"nats", open_connection, submit, receive};
