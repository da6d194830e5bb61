// Package peer lets the admin API of one node ask other members for reports, and for actions that only they can
// perform.
//
// This package is not public API, and may change at any time.
package peer
