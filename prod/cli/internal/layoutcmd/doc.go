// Package layoutcmd implements the commands that plan and change the layout.
//
// This package is not public API, and may change at any time.
package layoutcmd
