/* Buffers that grow, and the encodings that the protocols share. */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "load.h"

#define TEXT_BYTES_MAX 512

/* Make room for so many more bytes, and return where they go. */
uint8_t *reserve(Buffer *buffer, size_t size) {
    if (buffer->size + size > buffer->capacity) {
        buffer->capacity = 2 * (buffer->size + size);
        buffer->data = realloc(buffer->data, buffer->capacity);
        if (buffer->data == NULL) {
            fail("out of memory");
        }
    }
    return buffer->data + buffer->size;
}

void put_bytes(Buffer *buffer, const void *data, size_t size) {
    memcpy(reserve(buffer, size), data, size);
    buffer->size += size;
}

void put_text(Buffer *buffer, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    char *text = (char *)reserve(buffer, TEXT_BYTES_MAX);
    int size = vsnprintf(text, TEXT_BYTES_MAX, format, arguments);
    va_end(arguments);
    if (size >= TEXT_BYTES_MAX) {
        fail("a text of %d bytes is too long", size);
    }
    buffer->size += size;
}

void put_number(Buffer *buffer, int size, uint64_t value) {
    write_number(reserve(buffer, size), size, value);
    buffer->size += size;
}

/* Append one byte with the length, and then the text. */
void put_short_string(Buffer *buffer, const char *text) {
    put_number(buffer, 1, strlen(text));
    put_bytes(buffer, text, strlen(text));
}

void write_number(uint8_t *to, int size, uint64_t value) {
    for (int at = size - 1; at >= 0; at--) {
        to[at] = value & 0xff;
        value >>= 8;
    }
}

uint64_t read_number(const uint8_t *from, int size) {
    uint64_t value = 0;
    for (int at = 0; at < size; at++) {
        value = value << 8 | from[at];
    }
    return value;
}
