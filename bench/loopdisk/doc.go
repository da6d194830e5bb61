// Package loopdisk mounts file systems in image files, and can cut their power. It needs Linux and root.
//
// This package is not public API, and may change at any time.
package loopdisk
