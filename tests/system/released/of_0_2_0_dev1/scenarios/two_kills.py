"""How long is the gap when two primaries die, one after the other?"""


def scenario(cluster, apart=500, nodes=10):
    cluster.run("1s")
    cluster.kill("p1")
    cluster.run(apart)
    cluster.kill("p2")
    cluster.run_until_served()
    return {"epoch": max(host.cluster.current_epoch for host in cluster.hosts)}
