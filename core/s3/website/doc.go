// Package website says how a bucket is served as a web site, as S3 does it: the key of a path, redirects, and
// the document for errors.
//
// Everything is a pure function of its arguments. It decides nothing about access: a site shows what an
// unsigned GetObject may read.
//
// Source: S3's "Hosting a static website" and the elements of its WebsiteConfiguration.
package website
