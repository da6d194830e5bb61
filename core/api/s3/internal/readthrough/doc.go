// Package readthrough consults the source of a bucket that is being imported, for objects that have not arrived yet.
package readthrough
