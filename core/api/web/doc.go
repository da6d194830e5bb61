// Package web implements static website hosting: an http.Handler that translates browser requests into
// anonymous GetObject requests to the S3 endpoint.
//
// The contract with the caller:
//
//  1. The request's host names the bucket: BUCKET.DOMAIN for one of the configured domains, and otherwise the
//     bucket with the same name as the host. A bucket is served if it has a website configuration (see
//     package website) and the host is not reserved. All other hosts get the same response, whether or not
//     their bucket exists.
//  2. A website exposes only what an anonymous GetObject may read. Every object comes from the S3 endpoint,
//     which is unaware of the website and handles ranges, conditional requests and authorization.
//  3. Credentials in a request are ignored.
//  4. An object KEY.br, KEY.zst or KEY.gz is a precompressed variant of KEY. For compressible file types, it
//     is served to browsers that accept its encoding, unless it was written before KEY.
//  5. Every response for a website has the headers of the bucket's CORS rules, including redirects and errors, and
//     a Vary header with which a shared cache can store it.
//
// This package is not public API, and may change at any time.
package web
