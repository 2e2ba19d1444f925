/* Fast path for PUBLISH. node/commands/pubsub/commands.py defines the command, and node/clients/pubsub.py the message. */
#include "bridge/pyclass.h"
#include "net/requests.h"

enum { SEND, RESP, CLOSING };

static ClassLayout SUBSCRIBER = {"hashslot.node.engine.client", "Client", {"send", "resp", "closing"}, NULL, {0}};

/* Return the message as new bytes in protocol version `resp`, or NULL if out of memory. */
static PyObject *encode_message(const Request *r, int resp) {
    static Buffer scratch;
    Call to = {.out = &scratch};
    scratch.size = 0;
    if (buffer_append(&scratch, resp == 3 ? ">3\r\n$7\r\nmessage\r\n" : "*3\r\n$7\r\nmessage\r\n", 17)) return NULL;
    for (int i = 1; i < 3; i++)
        if (!reply_bulk(&to, r->argv[i].data, r->argv[i].size)) return NULL;
    return PyBytes_FromStringAndSize(scratch.data, (Py_ssize_t)scratch.size);
}

/* Release the result of a Python call, or log its exception. One failing subscriber must not keep the message from the
 * others. */
static void discard_result(PyObject *result, PyObject *context) {
    if (result) Py_DECREF(result);
    else PyErr_WriteUnraisable(context);
}

/* Send the message to a list of clients, encoding it once per protocol. Return false if out of memory (nothing is sent). */
static int send_to_subscribers(const Request *r, PyObject *clients) {
    PyObject *by_protocol[] = {encode_message(r, 2), encode_message(r, 3)};
    if (!check_all_created(by_protocol, 2)) return 0;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(clients); i++) {
        PyObject *client = PyList_GET_ITEM(clients, i);
        if (!is_instance_of(&SUBSCRIBER, client) || attr_get(client, &SUBSCRIBER, CLOSING) == Py_True) continue;
        PyObject *data = by_protocol[attr_get_int(client, &SUBSCRIBER, RESP) == 3];
        discard_result(PyObject_CallOneArg(attr_get(client, &SUBSCRIBER, SEND), data), client);
    }
    Py_DECREF(by_protocol[0]);
    Py_DECREF(by_protocol[1]);
    return 1;
}

/* Fast path for PUBLISH. Declines if there are any pattern subscriptions. */
static int publish_command(Call *call, Request *r) {
    Engine *engine = (Engine *)call;
    if (r->argc != 3 || !engine->channels || PyDict_GET_SIZE(engine->patterns)) return DECLINED;
    /* No subscribers and no other nodes. */
    if (!PyDict_GET_SIZE(engine->channels) && (!engine->broadcast || PyList_GET_SIZE(engine->cluster_nodes) < 2)) {
        if (!engine->broadcast) call->rewritten_count = 1;
        return reply_integer(call, 0);
    }
    PyObject *channel = PyBytes_FromStringAndSize(r->argv[1].data, (Py_ssize_t)r->argv[1].size);
    PyObject *found = channel ? PyDict_GetItemWithError(engine->channels, channel) : NULL;
    PyObject *clients = found ? PyDict_Keys(found) : NULL; /* a copy: sending may disconnect a client */
    int64_t count = found ? PyDict_GET_SIZE(found) : 0;
    int failed = PyErr_Occurred() != NULL || !reply_integer(call, count);
    if (!engine->broadcast) call->rewritten_count = 1;
    if (!failed && clients) failed = !send_to_subscribers(r, clients);
    PyErr_Clear();
    if (!failed && engine->broadcast && PyList_GET_SIZE(engine->cluster_nodes) > 1) {
        PyObject *message = PyBytes_FromStringAndSize(r->argv[2].data, (Py_ssize_t)r->argv[2].size);
        discard_result(message ? PyObject_CallFunctionObjArgs(engine->broadcast, channel, message, Py_False, NULL) : NULL,
                       engine->broadcast);
        Py_XDECREF(message);
    }
    Py_XDECREF(clients);
    Py_XDECREF(channel);
    return failed ? DECLINED : DONE;
}

static const HandlerSpec HANDLERS[] = {{"PUBLISH", publish_command, CMD_READ}, {0}};
REGISTER_HANDLERS(HANDLERS)
