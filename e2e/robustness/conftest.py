import pytest
from cluster import Cluster
from traffic import write_history


@pytest.fixture(scope="session")
def history(tmp_path_factory):
    """A stopped cluster and its model. Every seed starts from a copy, at the same path."""
    root = tmp_path_factory.mktemp("robustness")
    (root / "run").mkdir()
    cluster = Cluster(root / "run", 0)
    model = write_history(cluster)
    (root / "run").rename(root / "template")
    return root, model, cluster.seconds_ago
