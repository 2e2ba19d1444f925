/* Fast paths for commands that need neither keys nor the client's state. node/commands/connection/commands.py and
 * node/commands/server/commands.py define them. */
#include "net/engine.h"

/* Fast path for PING. */
static int ping_command(Call *call, Request *r) {
    if (r->argc > 2) return DECLINED;
    return r->argc == 1 ? reply_raw(call, "+PONG\r\n", 7) : reply_slice(call, &r->argv[1]);
}

/* Fast path for ECHO. */
static int echo_command(Call *call, Request *r) { return reply_slice(call, &r->argv[1]); }

/* Fast path for TIME. */
static int time_command(Call *call, Request *r) {
    return reply_array(call, 2) && reply_bulk_integer(call, call->now_ms / 1000)
           && reply_bulk_integer(call, call->now_ms % 1000 * 1000);
}

/* Fast path for SELECT. Declines unless the database is selected already. */
static int select_command(Call *call, Request *r) {
    int64_t index;
    return parse_int_arg(r, 1, &index) && index == ((Engine *)call)->database_index ? reply_ok(call) : DECLINED;
}

static const HandlerSpec HANDLERS[] = {
    {"PING", ping_command, CMD_READ},
    {"ECHO", echo_command, CMD_READ},
    {"TIME", time_command, CMD_READ},
    {"SELECT", select_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
