// Package inspect examines one replica's copy of objects without contacting the others, so that verification can
// compare replicas, and a report of lost data can name the object that a row belongs to.
//
// This package is not public API, and may change at any time.
package inspect
