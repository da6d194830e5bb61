//go:build !linux

package diskfs

import "os"

func beginWriteback(*os.File) {}
