"""The whole replies to CLUSTER NODES and CLUSTER INFO, which a node assembles from cached and changing parts."""

from hashslot.cluster import views


def format_nodes_reply(cluster, viewer):
    times_ms = [time_ms for node in cluster.nodes for time_ms in (node.ping_sent_ms, node.pong_received_ms)]
    return views.build_nodes_template(cluster, viewer) % tuple(times_ms)


def format_info_reply(cluster, counters):
    return views.format_state_fields(cluster) + views.format_counter_fields(counters)
