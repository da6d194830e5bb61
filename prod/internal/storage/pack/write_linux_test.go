package pack

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestActivePackIsImmutable(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(1)
	file, err := os.Open(f.packPaths()[0])
	f.must(err)
	defer file.Close()

	const immutable = 0x10 // FS_IMMUTABLE_FL
	flags, err := unix.IoctlGetUint32(int(file.Fd()), unix.FS_IOC_GETFLAGS)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, int(flags|immutable))
	}
	if err != nil {
		t.Skipf("cannot make a file immutable: %v", err)
	}
	defer func() { f.must(unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, int(flags))) }()

	blocks[testHash(1)] = []byte("new")
	f.write(testHash(1), blocks[testHash(1)])
	f.expect(blocks)
}
