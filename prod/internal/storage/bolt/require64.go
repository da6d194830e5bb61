//go:build 386 || arm || mips || mipsle

package bolt

import _ "embed" // for the directive below

// A 32-bit address space has no room for the store's memory map, and with a smaller map the store would hang; see
// invariant 4. The missing file stops the build while the go command loads the packages. A compile error would come
// too late, after the overflows of constants in the packages that this one imports.
//
//go:embed "granary needs a 64-bit processor and operating system"
var unsupportedPlatform string
