/* PUBLISH where nobody listens to patterns. node/commands/pubsub.py defines it, node/clients/pubsub.py what a message is. */
#include "bridge/pyclass.h"

enum { SEND, RESP, CLOSING };
static Class LISTENER = {"hashslot.node.engine.client", "Client", {"send", "resp", "closing"}, NULL, {0}};

/* The message as clients of a protocol get it; NULL without memory. */
static PyObject *encoded(const Request *r, int resp) {
    static Buffer room;
    Call to = {.out = &room};
    room.size = 0;
    if (buffer_add(&room, resp == 3 ? ">3\r\n$7\r\nmessage\r\n" : "*3\r\n$7\r\nmessage\r\n", 17)) return NULL;
    for (int i = 1; i < 3; i++) if (!reply_text(&to, r->argv[i].at, r->argv[i].size)) return NULL;
    return PyBytes_FromStringAndSize(room.at, (Py_ssize_t)room.size);
}

/* The end of a call for what it does. One who can not be reached keeps a message from nobody else. */
static void finish(PyObject *done, PyObject *who) {
    if (done) Py_DECREF(done);
    else PyErr_WriteUnraisable(who);
}

/* Send a message to these clients, each encoding made once. False without memory, and nobody has got anything. */
static int send_all(const Request *r, PyObject *clients) {
    PyObject *by_protocol[] = {encoded(r, 2), encoded(r, 3)};
    if (!all_made(by_protocol, 2)) return 0;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(clients); i++) {
        PyObject *client = PyList_GET_ITEM(clients, i);
        if (!class_is(&LISTENER, client) || slot_get(client, &LISTENER, CLOSING) == Py_True) continue;
        PyObject *data = by_protocol[slot_number(client, &LISTENER, RESP) == 3];
        finish(PyObject_CallOneArg(slot_get(client, &LISTENER, SEND), data), client);
    }
    Py_DECREF(by_protocol[0]);
    Py_DECREF(by_protocol[1]);
    return 1;
}

static int publish(Call *call, Request *r) {
    if (r->argc != 3 || !call->channels || PyDict_GET_SIZE(call->patterns)) return DECLINED;
    if (!PyDict_GET_SIZE(call->channels) && (!call->spread || PyList_GET_SIZE(call->members) < 2)) {        /* Nobody listens at all. */
        if (!call->spread) call->told_count = 1;
        return reply_number(call, 0);
    }
    PyObject *channel = PyBytes_FromStringAndSize(r->argv[1].at, (Py_ssize_t)r->argv[1].size);
    PyObject *found = channel ? PyDict_GetItemWithError(call->channels, channel) : NULL;
    PyObject *clients = found ? PyDict_Keys(found) : NULL;      /* a copy: one who is sent something may leave */
    int64_t count = found ? PyDict_GET_SIZE(found) : 0;
    int failed = PyErr_Occurred() != NULL || !reply_number(call, count);
    if (!call->spread) call->told_count = 1;
    if (!failed && clients) failed = !send_all(r, clients);
    PyErr_Clear();
    if (!failed && call->spread && PyList_GET_SIZE(call->members) > 1) {
        PyObject *message = PyBytes_FromStringAndSize(r->argv[2].at, (Py_ssize_t)r->argv[2].size);
        finish(message ? PyObject_CallFunctionObjArgs(call->spread, channel, message, Py_False, NULL) : NULL, call->spread);
        Py_XDECREF(message);
    }
    Py_XDECREF(clients);
    Py_XDECREF(channel);
    return failed ? DECLINED : DONE;
}

const Native PUBSUB[] = {{"PUBLISH", publish, 0}, {0}};
