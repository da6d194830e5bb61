// Package layoutapi implements the admin operations that stage, plan, simulate and apply layouts.
//
// This package is not public API, and may change at any time.
package layoutapi
