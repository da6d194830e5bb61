//go:build linux

package damage

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// jobVar is the environment variable that makes this program run a job, which it holds as JSON.
const jobVar = "DAMAGE_JOB"

// job is the work of one sandboxed process: it tests a cell, or else builds a template.
type job struct {
	Binary   string
	Root     string // an empty directory, at which every sandbox mounts a file system of its own
	Template template
	Cell     *cell
}

// errNoSandbox means that the system does not let this user create namespaces or mount file systems in them.
var errNoSandbox = errors.New("cannot create a sandbox")

// exitNoSandbox is the exit code of a job for errNoSandbox.
const exitNoSandbox = 77

// runSandboxed runs a job in new namespaces, and writes its transcript to log.
//
// The user is mapped to an ordinary one, who keeps only the capabilities to mount and to configure the network.
func runSandboxed(ctx context.Context, j job, log io.Writer) (result outcome, err error) {
	const userID = 1000
	text, err := json.Marshal(j)
	if err != nil {
		return result, err
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "damage")
	// With one thread, the many short processes waste less time on an oversubscribed machine.
	cmd.Env = append(os.Environ(), jobVar+"="+string(text), "GOMAXPROCS=1", "GOGC=400")
	cmd.Stdout, cmd.Stderr = &out, log
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: userID, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: userID, HostID: os.Getgid(), Size: 1}},
		AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_NET_ADMIN},
		Setpgid:     true,
		Pdeathsig:   syscall.SIGKILL,
	}
	if err := cmd.Start(); errors.Is(err, os.ErrPermission) {
		return result, fmt.Errorf("%w: %w", errNoSandbox, err)
	} else if err != nil {
		return result, err
	}
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() == exitNoSandbox {
		return result, fmt.Errorf("%w: mounting is not permitted", errNoSandbox)
	} else if err != nil {
		return result, err
	}
	err = json.Unmarshal(out.Bytes(), &result)
	result.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return result, err
}

// runJob is the main function of a sandboxed process.
func runJob(ctx context.Context, text string) error {
	var j job
	if err := json.Unmarshal([]byte(text), &j); err != nil {
		return err
	}
	attributes := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	if j.Cell != nil { // a damaged path must not lead a node to write outside the sandbox
		attributes.Attr_set = unix.MOUNT_ATTR_RDONLY
	}
	err := errors.Join(unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, &attributes),
		unix.Mount("tmpfs", j.Root, "tmpfs", 0, "mode=700"), enableLoopback())
	if errors.Is(err, os.ErrPermission) {
		os.Exit(exitNoSandbox)
	}
	if err != nil {
		return err
	}

	var result outcome
	if j.Cell != nil {
		result = testCell(ctx, j)
	} else if err := buildTemplate(ctx, j); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

func enableLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, request)
}

// diskOptions are the mount options of every file system of a node.
const diskOptions = "size=96m,nr_inodes=4096"

func mountDisk(path string) error {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	return unix.Mount("tmpfs", path, "tmpfs", 0, diskOptions+",mode=700")
}

func remountDisk(path string, flags uintptr, options string) error {
	return unix.Mount("", path, "", unix.MS_REMOUNT|flags, options)
}
