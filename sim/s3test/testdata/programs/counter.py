"""Increments a counter with TensorStore's conditional writes. Run it under the command s3test.

    counter.py set-up | increment | check

"check" fails unless the counter is 1, or is 0 after an increment that has reported an error.
"""
import os
import sys

import tensorstore

store = tensorstore.KvStore.open({
    "driver": "s3",
    "bucket": os.environ["S3TEST_BUCKET"],
    "endpoint": os.environ["AWS_ENDPOINT_URL"],
    "aws_region": os.environ["AWS_REGION"],
}).result()

if sys.argv[1] == "set-up":
    store.write("counter", b"0").result()
elif sys.argv[1] == "increment":
    # Read the counter, write it on the condition that it has not changed, and start over if it has.
    while True:
        old = store.read("counter").result()
        stamp = store.write("counter", b"%d" % (int(old.value) + 1), if_equal=old.stamp.generation).result()
        if stamp.generation:  # it is empty after a mismatch
            break
else:
    count = int(store.read("counter").result().value)
    print("the counter is", count)
    sys.exit(0 if count == 1 or (count == 0 and os.environ["S3TEST_EXIT_CODE"] != "0") else 1)
