"""The Helm chart in ops/chart. ONLY="lint pods restores" leaves out the API server."""

from support.report import Report
from support.settings import selected

from . import apiserver, lint, pods, restores

TIME_LIMIT_S = 1200
PARTS = {"lint": lint.run, "pods": pods.run, "restores": restores.run, "apiserver": apiserver.run}


def run(report: Report) -> None:
    for name in selected(PARTS):
        PARTS[name](report)
