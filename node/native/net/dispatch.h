/* The dispatcher: runs one command natively, whether it comes from a client, a transaction or a script.
 *
 * The handler of a script command has the flag CMD_SCRIPT, and also CMD_WRITE unless the script is read-only. While it
 * runs, all writes are propagated as one transaction and nothing blocks. Blocked clients are served after it has returned.
 * It may decline only before the script's first command. */
#ifndef HASHSLOT_NET_DISPATCH_H
#define HASHSLOT_NET_DISPATCH_H
#include "bridge/call.h"

/* The state of a running script. Its handler fills in all fields. */
typedef struct {
    int slot;              /* the only slot that its commands may access (0 outside cluster mode), or -1 for none */
    int read_only;         /* write commands go to Python, which rejects them */
    int resp;              /* the protocol version of the replies that the script receives */
    int has_written;       /* set by dispatch_script_call when a native write command has run */
    int has_called_python; /* set by dispatch_script_call when it has called a Python handler directly */
    /* Runs a command in Python. Takes the arguments as a list of bytes, and returns the encoded reply or error as bytes. */
    PyObject *python_call;
} ScriptState;

/* Run a command for a script, and append its encoded reply or error to `out`. Return false, without an exception, if out of
 * memory or `python_call` raised.
 *
 * If the dispatcher cannot admit the command or call its handler, `python_call` runs it between enter_python and
 * leave_python. The next command is tried natively again. */
bool dispatch_script_call(Call *call, ScriptState *script, int argc, Slice *argv, Buffer *out);

/* Prepare for running Python code in the middle of a script or transaction, and return the client (a borrowed reference).
 *
 * Flushes the native counters and writes, binds the `Context` to the client with `may_block` false, and makes what Python
 * propagates join the current transaction. */
PyObject *enter_python(Call *call);

/* Reload the state that Python code may have changed, such as the client's database and `Propagator.targets`. */
void leave_python(Call *call);

/* End the handler of a script that continues in Python, which resolves `deferred`, a `Deferred`, with the reply. Call this
 * between enter_python and leave_python, in place of the latter, and return its result. Steals the reference.
 *
 * The propagated transaction stays open until then, and the rest of a MULTI runs afterwards. The request's memory becomes
 * invalid, and the script must not use `call` again. */
int suspend_script(Call *call, PyObject *deferred);

#endif
