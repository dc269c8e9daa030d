/* wasi-libc's iconv writes `*` for a character that the target lacks. This one fails with EILSEQ, as GNU's does. */

#pragma once
#include_next <iconv.h>
#include <errno.h>

static inline size_t strict_iconv(iconv_t state, char **in, size_t *in_left, char **out, size_t *out_left) {
    if (!in || !*in) return iconv(state, in, in_left, out, out_left);
    /* Only the result for a single character tells which one was replaced. `length` grows until it covers one. */
    for (size_t length = 1; *in_left;) {
        char *from = *in, *to = *out;
        size_t from_left = length, to_left = *out_left, replaced = iconv(state, &from, &from_left, &to, &to_left);
        if (replaced == (size_t)-1 && errno == EINVAL && length < *in_left) {
            length++;
            continue;
        }
        if (replaced) {
            if (replaced != (size_t)-1) errno = EILSEQ;
            return (size_t)-1;
        }
        *in = from, *in_left -= length, *out = to, *out_left = to_left;
        length = 1;
    }
    return 0;
}

#define iconv strict_iconv
