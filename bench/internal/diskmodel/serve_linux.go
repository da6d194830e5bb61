package diskmodel

import (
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
const deviceName, countersName = "disk", "counters"

// Serve mounts a FUSE file system on dir, and returns when that is unmounted. Its file "disk" has the content of
// image and the timing of the model, and "counters" has the Counters as JSON. All delays are multiplied by slowdown.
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
		MountOptions: fuse.MountOptions{DirectMountStrict: true, MaxWrite: 1 << 20, DisableXAttrs: true,
			DisableSplice: true, ExtraCapabilities: fuse.CAP_ASYNC_DIO},
		OnAdd: func(ctx context.Context) {
			root.AddChild(deviceName, root.NewPersistentInode(ctx, device, fs.StableAttr{}), false)
			root.AddChild(countersName, root.NewPersistentInode(ctx, &countersFile{of: device}, fs.StableAttr{}), false)
		}})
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

	mu    sync.Mutex
	model model
}

// awaitModel passes a request to the model, and sleeps until its answer is due.
func (d *deviceFile) awaitModel(request func(now time.Duration) time.Duration) {
	d.mu.Lock()
	due := request(time.Since(d.origin)/d.slowdown) * d.slowdown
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
	var reading sync.WaitGroup // the image's own latency must not add to the model's
	reading.Go(func() { _, err = d.image.ReadAt(b[:n], at) })
	d.awaitModel(func(now time.Duration) time.Duration { return d.model.read(now, extent{at, at + n}) })
	reading.Wait()
	return fuse.ReadResultData(b[:n]), fs.ToErrno(err)
}

// Write implements fs.NodeWriter.
func (d *deviceFile) Write(_ context.Context, _ fs.FileHandle, b []byte, at int64) (uint32, syscall.Errno) {
	n, err := d.image.WriteAt(b, at)
	d.awaitModel(func(now time.Duration) time.Duration { return d.model.write(now, extent{at, at + int64(n)}) })
	return uint32(n), fs.ToErrno(err)
}

// Fsync implements fs.NodeFsyncer.
func (d *deviceFile) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.awaitModel(d.model.flush)
	return 0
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
