// Package trashapi implements the admin operations that list, restore and empty the trash of a place, for operators
// and for people who have signed in.
//
// This package is not public API, and may change at any time.
package trashapi
