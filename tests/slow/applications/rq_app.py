"""RQ, with its default database and key names."""

from datetime import timedelta

import support
from redis import Redis
from rq import Queue, Retry

url = f"redis://127.0.0.1:{support.PORT}"
queue = Queue(connection=Redis.from_url(url))

with support.worker("rq.cli", "worker", "--url", url, "--with-scheduler", "--quiet"):
    first = queue.enqueue("operator.add", 2, 3)
    second = queue.enqueue("operator.mul", 2, 3, depends_on=first)
    later = queue.enqueue_in(timedelta(milliseconds=100), "operator.sub", 2, 3)
    failing = queue.enqueue("operator.truediv", 1, 0, retry=Retry(max=1))
    for job, value in [(first, 5), (second, 6), (later, -1)]:
        support.until(job.func_name, lambda job=job: job.is_finished)
        assert job.return_value() == value
    support.until("a failed job", lambda: failing in queue.failed_job_registry)
    assert queue.count == 0
