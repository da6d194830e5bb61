package diskmodel

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Names of the files that Serve provides.
const (
	deviceName   = "disk"
	countersName = "counters"
	delaysName   = "delays"
	faultName    = "fault"
)

// Serve mounts a FUSE file system on dir, and returns when that is unmounted. Its file "disk" has the content of
// image and the timing of the model, and "counters" has the Counters as JSON. All delays are multiplied by slowdown.
// Writing "false" or "true" to the file "delays" switches them off or on. Writing a Fault as JSON to the file "fault"
// replaces the previous one.
//
// It needs a process of its own. One that also used the disk could wait for itself, and could then not be killed.
func Serve(image, dir string, slowdown int) error {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	device := &deviceFile{image: f, size: info.Size(), origin: time.Now(), slowdown: time.Duration(slowdown)}
	root := &fs.Inode{}
	server, err := fs.Mount(dir, root, &fs.Options{
		// Without asynchronous direct I/O, the loop device would send one request at a time.
		MountOptions: fuse.MountOptions{
			DirectMountStrict: true,
			MaxWrite:          1 << 20,
			DisableXAttrs:     true,
			DisableSplice:     true,
			ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		},
		OnAdd: func(ctx context.Context) {
			root.AddChild(deviceName, root.NewPersistentInode(ctx, device, fs.StableAttr{}), false)
			root.AddChild(countersName, root.NewPersistentInode(ctx, &countersFile{of: device}, fs.StableAttr{}), false)
			root.AddChild(delaysName, root.NewPersistentInode(ctx, &delaysFile{of: device}, fs.StableAttr{}), false)
			root.AddChild(faultName, root.NewPersistentInode(ctx, &faultFile{of: device}, fs.StableAttr{}), false)
		},
	})
	if err != nil {
		return err
	}
	server.Wait()
	return nil
}

// uncachedFile is a file whose reads and writes bypass the page cache.
type uncachedFile struct{ fs.Inode }

// Open implements fs.NodeOpener.
func (*uncachedFile) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

// deviceFile is the file behind the loop device.
type deviceFile struct {
	uncachedFile
	image    *os.File
	size     int64
	origin   time.Time
	slowdown time.Duration // a factor

	mu          sync.Mutex
	model       model
	skipsDelays bool
	fault       faultState
}

// applyFault calls faultState.apply, and counts the errors.
func (d *deviceFile) applyFault(op Operations, request Range) (goodBytes int64, fails bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	goodBytes, fails = d.fault.apply(op, request)
	if fails {
		d.model.Errors++
	}
	return goodBytes, fails
}

// awaitModel passes a request to the model, and sleeps until its answer is due.
func (d *deviceFile) awaitModel(request func(now time.Duration) time.Duration) {
	d.mu.Lock()
	due := request(time.Since(d.origin)/d.slowdown) * d.slowdown
	if d.skipsDelays {
		due, d.model.busyUntil = 0, 0
	}
	d.mu.Unlock()
	for left := due - time.Since(d.origin); left > 0; left = due - time.Since(d.origin) {
		// time.Sleep can be a millisecond late. An interrupted sleep is continued by the loop.
		_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(left))), nil)
	}
}

// Getattr implements fs.NodeGetattrer.
func (d *deviceFile) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, uint64(d.size)
	return 0
}

// Read implements fs.NodeReader.
func (d *deviceFile) Read(_ context.Context, _ fs.FileHandle, b []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	var err error
	n := max(0, min(int64(len(b)), d.size-at))
	if _, fails := d.applyFault(Reads, Range{at, at + n}); fails {
		return nil, syscall.EIO
	}

	var reading sync.WaitGroup // the image's own latency must not add to the model's
	reading.Go(func() { _, err = d.image.ReadAt(b[:n], at) })
	d.awaitModel(func(now time.Duration) time.Duration { return d.model.read(now, extent{at, at + n}) })
	reading.Wait()
	return fuse.ReadResultData(b[:n]), fs.ToErrno(err)
}

// Write implements fs.NodeWriter.
func (d *deviceFile) Write(_ context.Context, _ fs.FileHandle, b []byte, at int64) (uint32, syscall.Errno) {
	goodBytes, fails := d.applyFault(Writes, Range{at, at + int64(len(b))})
	err := writeSparsely(d.image, b[:goodBytes], at)
	if fails {
		return 0, syscall.EIO
	}
	d.awaitModel(func(now time.Duration) time.Duration { return d.model.write(now, extent{at, at + int64(len(b))}) })
	return uint32(len(b)), fs.ToErrno(err)
}

// writeSparsely is like f.WriteAt, but stores long runs of zeros as holes, so that a benchmark can write more than the
// real disk has room for.
func writeSparsely(f *os.File, b []byte, at int64) (err error) {
	for len(b) > 0 && err == nil {
		isHole, n := bytes.HasPrefix(b, zeros[:]), 0
		for n < len(b) && bytes.HasPrefix(b[n:], zeros[:]) == isHole {
			n = min(len(b), n+len(zeros))
		}
		if isHole {
			err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, int64(n))
		} else {
			_, err = f.WriteAt(b[:n], at)
		}
		b, at = b[n:], at+int64(n)
	}
	return err
}

// zeros is the smallest hole of writeSparsely.
var zeros [16 << 10]byte

// Fsync implements fs.NodeFsyncer.
func (d *deviceFile) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	if _, fails := d.applyFault(Flushes, WholeDisk); fails {
		return syscall.EIO
	}
	d.awaitModel(d.model.flush)
	return 0
}

// delaysFile switches the delays of a device.
type delaysFile struct {
	uncachedFile
	of *deviceFile
}

// Write implements fs.NodeWriter.
func (f *delaysFile) Write(_ context.Context, _ fs.FileHandle, b []byte, _ int64) (uint32, syscall.Errno) {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	f.of.skipsDelays = string(b) == "false"
	return uint32(len(b)), 0
}

// faultFile sets the fault of a device.
type faultFile struct {
	uncachedFile
	of *deviceFile
}

// Write implements fs.NodeWriter. One write must hold the whole Fault.
func (f *faultFile) Write(_ context.Context, _ fs.FileHandle, b []byte, _ int64) (uint32, syscall.Errno) {
	var fault Fault
	if err := json.Unmarshal(b, &fault); err != nil {
		return 0, syscall.EINVAL
	}
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	f.of.fault = faultState{Fault: fault}
	return uint32(len(b)), 0
}

// countersFile reports the counters of a device.
type countersFile struct {
	uncachedFile
	of *deviceFile
}

// Read implements fs.NodeReader. The first read returns the whole content.
func (c *countersFile) Read(_ context.Context, _ fs.FileHandle, _ []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	if at > 0 {
		return fuse.ReadResultData(nil), 0
	}
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	text, err := json.Marshal(c.of.model.Counters)
	return fuse.ReadResultData(text), fs.ToErrno(err)
}
