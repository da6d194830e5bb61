// Package statuscmd implements the commands status and usage.
//
// This package is not public API, and may change at any time.
package statuscmd
