// Package website implements the rules of S3 static website hosting: index documents, redirects and the error
// document.
//
// All functions are pure. The package makes no access decisions: a website serves only the objects that an
// anonymous GetObject may read.
//
// Source: S3's "Hosting a static website" and the elements of its WebsiteConfiguration.
//
// This package is not public API, and may change at any time.
package website
