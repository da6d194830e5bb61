// Opens a sign-in link, creates a bucket, stores a file and reads it: node first-bucket.js LINK

import { browser, firstBucket, open } from "./browser.js";

await firstBucket(await open(process.argv[2]));
await browser.close();
