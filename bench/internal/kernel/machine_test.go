//go:build linux

package kernel

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
)

const qemuProgram = "qemu-system-x86_64"

// qemuOptions describes the hardware. The paths are relative to the trial's directory.
const qemuOptions = `-nodefaults -no-reboot -display none -accel tcg,tb-size=256 -cpu Westmere -m 512
	-kernel image/vmlinuz -initrd image/initrd.cpio
	-drive file=image/root.img,if=virtio,format=raw,readonly=on -drive file=binary.img,if=virtio,format=raw,readonly=on
	-device virtio-scsi,id=scsi -device qemu-xhci,id=usb -device vmgenid
	-netdev tap,id=net,ifname=tap0,script=no,downscript=no -device virtio-net,netdev=net,romfile=
	-chardev socket,id=monitor,fd=3 -mon monitor,mode=control
	-serial file:console.log -chardev socket,id=agent,fd=4 -serial chardev:agent`

// kernelOptions mostly disables work that is expensive in an emulator, and checks that fail in a slow one.
const kernelOptions = "console=ttyS0 loglevel=5 panic=-1 net.ifnames=0 usb_storage.delay_use=0 " +
	"mitigations=off cryptomgr.notests init_on_alloc=0 nowatchdog no_timer_check tsc=reliable"

// machine is a running QEMU process.
type machine struct {
	process   *exec.Cmd
	monitor   channel // speaks the QEMU Machine Protocol (QMP)
	agent     channel // leads to guest/agent
	plugCount int
}

// channel is a connection to QEMU that carries lines of text.
type channel struct {
	socket *os.File
	reader *bufio.Reader
}

// newChannel returns a channel, and its other end for QEMU.
func (t *trial) newChannel() (channel, *os.File) {
	fds := t.Get(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0))
	socket := os.NewFile(uintptr(fds[0]), "socket")
	return channel{socket, bufio.NewReader(socket)}, os.NewFile(uintptr(fds[1]), "socket")
}

func (t *trial) readLine(c channel) string {
	t.Must(c.socket.SetReadDeadline(time.Now().Add(stepTimeout)))
	line, err := c.reader.ReadString('\n')
	if err != nil {
		t.Fatalf("the guest does not answer; see transcript.log and console.log in %s: %v", t.Dir, err)
	}
	return line
}

// resumeGuest starts a guest that has just booted, and has granary but no data disks.
func (t *trial) resumeGuest() {
	t.Must(os.Symlink(t.guestDir, filepath.Join(t.Dir, "image")))
	// The size is constant, because the saved state of a guest includes it.
	const packBinary = `install -D "$1" "$2.d/granary"; mkfs.ext4 -q -O ^has_journal -d "$2.d" "$2" 300M; rm -r "$2.d"`
	t.Get(runOnHost(t.Context(), packBinary, t.Binary, filepath.Join(t.Dir, "binary.img")))

	// A saved state fits only the emulator that wrote it.
	version := t.Get(runOnHost(t.Context(), qemuProgram+" --version"))
	state := fmt.Sprintf("image/booted-%.6x", sha256.Sum256([]byte(version+qemuOptions+kernelOptions)))
	if _, err := os.Stat(filepath.Join(t.Dir, state)); err != nil {
		t.bootAndSave(state)
	}

	t.startQEMU("-incoming", "exec:cat "+state)
	t.awaitQEMU("query-status", "paused")
	t.qmp("cont", nil)
	t.setGuestClock()
	t.Log("Linux", t.shell(`mount -t ext4 -o ro /dev/vdb /opt
		ip address add `+guestIP+`/24 dev eth0
		ip link set eth0 up
		uname -r`))
}

// bootAndSave boots the guest, and saves its state at a path that is relative to the trial's directory.
func (t *trial) bootAndSave(state string) {
	t.startQEMU()
	t.readAgentAnswer()
	t.qmp("stop", nil)
	t.qmp("migrate", arguments{"uri": fmt.Sprintf("exec:cat >%s.new", state)})
	t.awaitQEMU("query-migrate", "completed")
	t.powerOff()
	t.Must(os.Rename(filepath.Join(t.Dir, state+".new"), filepath.Join(t.Dir, state)))
}

func (t *trial) startQEMU(moreOptions ...string) {
	monitor, monitorEnd := t.newChannel()
	agent, agentEnd := t.newChannel()
	args := slices.Concat(strings.Fields(qemuOptions), []string{"-append", kernelOptions}, moreOptions)
	cmd := exec.CommandContext(t.Context(), qemuProgram, args...)
	cmd.Dir = t.Dir
	cmd.Stderr = t.transcript
	cmd.ExtraFiles = []*os.File{monitorEnd, agentEnd}
	cmd.SysProcAttr = cluster.DieWithParent()
	err := cmd.Start()
	monitorEnd.Close()
	agentEnd.Close()
	t.Must(err)

	t.vm = &machine{process: cmd, monitor: monitor, agent: agent}
	t.qmp("qmp_capabilities", nil)
}

// powerOff ends QEMU if it is running.
func (t *trial) powerOff() {
	if t.vm == nil {
		return
	}
	_ = t.vm.process.Process.Kill()
	_ = t.vm.process.Wait() // reports the kill
	t.vm.monitor.socket.Close()
	t.vm.agent.socket.Close()
	t.vm = nil
}

// setGuestClock does the work of NTP after the guest's clock has stood still.
func (t *trial) setGuestClock() { t.shell(fmt.Sprint("date -s @", time.Now().Unix())) }

// arguments holds the arguments of a QMP command.
type arguments map[string]any

// qmp runs a command in QEMU's monitor, and returns the field "status" of its result, if there is one.
func (t *trial) qmp(command string, args arguments) (status string) {
	t.record("QEMU: %s %v", command, args)
	request := map[string]any{"execute": command}
	if args != nil {
		request["arguments"] = args
	}
	t.Must(json.NewEncoder(t.vm.monitor.socket).Encode(request))

	for { // skips the greeting and events
		var response struct {
			Return *struct{ Status string }
			Error  *struct{ Desc string }
		}
		t.Must(json.Unmarshal([]byte(t.readLine(t.vm.monitor)), &response))
		if response.Error != nil {
			t.Fatalf("QEMU: %s: %s", command, response.Error.Desc)
		}
		if response.Return != nil {
			return response.Return.Status
		}
	}
}

// awaitQEMU waits until a QMP query returns a status.
func (t *trial) awaitQEMU(query, want string) {
	t.await("QEMU's status "+want, func() error {
		if status := t.qmp(query, nil); status != want {
			return fmt.Errorf("the status is %s", status)
		}
		return nil
	})
}

// sendScript starts a script in the guest. readAgentAnswer waits for its end.
func (t *trial) sendScript(script string) {
	t.record("$ %s", script)
	t.Get(fmt.Fprintln(t.vm.agent.socket, base64.StdEncoding.EncodeToString([]byte(script))))
}

var endOfAnswer = regexp.MustCompile(`(.*)@@(\d+)\n`)

func (t *trial) readAgentAnswer() (output, exitCode string) {
	for {
		line := t.readLine(t.vm.agent)
		if match := endOfAnswer.FindStringSubmatch(line); match != nil {
			return strings.TrimSpace(output + match[1]), match[2]
		}
		output += line
	}
}

// tryShell runs a script in the guest, up to the first command that fails, and returns its output.
func (t *trial) tryShell(script string) (string, error) {
	t.sendScript(script)
	output, exitCode := t.readAgentAnswer()
	t.record("exit code %s: %s", exitCode, output)
	if exitCode != "0" {
		return output, fmt.Errorf("%s: exit code %s: %s", script, exitCode, output)
	}
	return output, nil
}

// shell is like tryShell for a script that must succeed.
func (t *trial) shell(script string) string {
	output := t.Get(t.tryShell(script))
	return output
}

// awaitShell repeats a script until it succeeds, and returns its last output.
func (t *trial) awaitShell(event, script string) (output string) {
	t.await(event, func() (err error) {
		output, err = t.tryShell(script)
		return err
	})
	return output
}

// connector is a way to attach a drive to the guest.
type connector struct{ driver, bus string }

var (
	scsi = connector{"scsi-hd", "scsi.0"}
	usb  = connector{"usb-storage", "usb.0"}
)

// drive is a disk with one partition. Its id and partition can change whenever it is plugged in.
type drive struct {
	connector
	image     string
	id        string // the name in QEMU
	partition string // the path of the device in the guest
}

// addDrive plugs in a new drive of 2 GiB, and partitions it.
func (t *trial) addDrive(name string, c connector) *drive {
	d := &drive{connector: c, image: filepath.Join(t.Dir, name+".img")}
	t.Must(os.WriteFile(d.image, nil, 0o600))
	t.Must(os.Truncate(d.image, 2<<30))
	device := t.attachDrive(d)
	t.shell("echo type=linux | sfdisk --quiet " + device)
	d.partition = device + "1"
	return d
}

// plugIn connects a drive that was unplugged.
func (t *trial) plugIn(d *drive) {
	d.partition = t.attachDrive(d) + "1"
	t.awaitShell("the partition", "test -e "+d.partition)
}

// attachDrive connects a drive, and returns the device under which it has appeared.
func (t *trial) attachDrive(d *drive) string {
	t.shell("ls /sys/block >/run/known-drives")
	t.vm.plugCount++
	d.id = fmt.Sprint("drive", t.vm.plugCount)
	t.qmp("blockdev-add", arguments{
		"node-name": d.id,
		"driver":    "file",
		"filename":  d.image,
		"locking":   "off", // QEMU keeps the image of an unplugged drive open
		"cache":     arguments{"no-flush": true},
	})
	t.qmp("device_add", arguments{"id": d.id, "drive": d.id, "driver": d.driver, "bus": d.bus})
	return t.awaitShell("the drive", `device=/dev/$(ls /sys/block | grep -vxFf /run/known-drives)
		head -c 1 $device >/dev/null
		echo $device`)
}

// unplug pulls the cable of a drive, without warning the guest.
func (t *trial) unplug(d *drive) {
	t.qmp("device_del", arguments{"id": d.id})
	t.awaitShell("the removal of the drive", "test ! -e "+strings.TrimSuffix(d.partition, "1"))
}
