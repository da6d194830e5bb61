// Package web serves buckets as web sites: an http.Handler that converts requests of browsers to unsigned
// GetObject requests of the S3 endpoint.
//
// The contract with the caller:
//
//  1. The host of a request names the bucket: BUCKET.DOMAIN for one of the domains, else a bucket that is
//     named like the host. It is served if it has a website configuration (package website), and the
//     host is not reserved. All other hosts get the same answer, whether or not their bucket exists.
//  2. A site shows what an unsigned GetObject may read, and nothing else: every object comes from the S3
//     endpoint, which knows nothing of the site. Ranges, conditions and checks are the endpoint's.
//  3. Credentials in a request are ignored.
//  4. An object KEY.br, KEY.zst or KEY.gz is KEY compressed: a browser that accepts it gets it in place of a
//     text. Its owner keeps the two alike.
package web
