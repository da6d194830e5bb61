//go:build !linux

package warmup

import "os"

// requestRange is never reached, because no spare memory is known on this system.
func requestRange(*os.File, int64, int64) {}
