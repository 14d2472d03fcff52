"""Starts real nodes on loopback, for the Python tests and benchmarks.

    with Cluster(Programs.of(folder)) as cluster:
        cluster.add_node("n1", {"gateway.workers": 1})
        cluster.start_nodes()
        cluster.apply(resources)

A script appends `tests` to `sys.path` to import it. Tests of the package and the chart start their nodes as users do.
"""
