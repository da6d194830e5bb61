package imap

import (
	"runtime"

	"granary/core/rt"
)

// Samples has every command, for the tests outside the package.
var Samples = samples

// SearchOneAtATime leaves a server memory for the search of one message.
func (s *Server) SearchOneAtATime() { s.searchMemory = rt.NewSemaphore(s.env, 1) }

// LiveBytes returns the size of the heap without garbage.
func LiveBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
