// Package cors evaluates S3's rules for cross-origin resource sharing (CORS).
//
// A browser sends a preflight request before it lets a page make a request that could modify data
// (Rules.SetPreflightHeaders), and checks the headers of every response before it lets the page read it
// (Rules.SetResponseHeaders). The rules affect only browsers. They grant no permissions, and requests are
// authenticated in the same way with or without them.
//
// All functions are pure.
//
// Source: the Fetch standard, "CORS protocol"; S3's "Using cross-origin resource sharing".
//
// This package is not public API, and may change at any time.
package cors
