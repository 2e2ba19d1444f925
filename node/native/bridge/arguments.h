/* The arguments of a request as the list of bytes that a handler takes.
 *
 * Allocating and freeing them would cost as much as a short command. So the list, and each short argument that the handler
 * has not kept, are filled again for a later request. */
#ifndef HASHSLOT_BRIDGE_ARGUMENTS_H
#define HASHSLOT_BRIDGE_ARGUMENTS_H
#include "bridge/call.h"

/* Return the arguments of `request`, or NULL with MemoryError set. The caller passes its reference to release_arguments.
 *
 * If `may_lend_chunk`, and a string that the command stores fills most of `call->chunk`, that argument is this bytearray,
 * narrowed to it. A handler can thus store a long string without a copy. It must not change the bytearray. */
PyObject *make_arguments(const Call *call, const Request *request, bool may_lend_chunk);

/* Release the result of make_arguments. If the handler has kept the bytearray, the request's bytes are invalid afterwards.
 */
void release_arguments(PyObject *args);

/* Free the objects that are kept for reuse. */
void free_spare_arguments(void);

#endif
