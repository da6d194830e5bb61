//go:build linux

package damage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/verify"
	"granary/core/service/warning"
	"granary/sim/paniclog"
)

// site is the machines in one sandbox.
type site struct {
	cluster.Cluster
	root     string
	settings settings
	machines []*machine
	began    time.Time
}

// machine is a node with its file systems and its service manager.
type machine struct {
	*cluster.Node
	dir    string
	client *minio.Core

	logStart int               // the length of the log when the node was last started
	exits    int               // since the operator last started it
	refusal  string            // the last output of a node that does not stay up
	status   *statusapi.Status // nil if the node did not answer the last poll
}

func machineName(index int) string { return fmt.Sprint("node", index+1) }

// mountPoints returns the mount points of a machine, beginning with its data directory.
func mountPoints(dir string, s settings) []string {
	paths := []string{filepath.Join(dir, "data")}
	if s.value(dimSnapshots) == "other" {
		paths = append(paths, filepath.Join(dir, "data", "snapshots"))
	}
	return append(paths, blockDisks(dir, s)...)
}

// blockDisks returns the block disks of a machine that are outside its data directory.
func blockDisks(dir string, s settings) (paths []string) {
	for i := range s[dimDisks] {
		paths = append(paths, filepath.Join(dir, fmt.Sprint("disk", i+1)))
	}
	return paths
}

// newSite mounts empty file systems for the machines of a job. The storage settings are passed in the
// environment, unless the nodes are to take them from the granary.toml that they wrote when they joined.
func newSite(j job, s settings, useConfigFile bool) (*site, error) {
	st := &site{root: j.Root, settings: s, began: time.Now()}
	if err := os.WriteFile(st.keyFile(), []byte(strings.Repeat("5a", 32)+"\n"), 0o600); err != nil {
		return nil, err
	}
	for i := range j.Template.Nodes {
		m := &machine{dir: filepath.Join(j.Root, machineName(i))}
		for _, path := range mountPoints(m.dir, s) {
			if err := mountDisk(path); err != nil {
				return nil, err
			}
		}
		dataDir := filepath.Join(m.dir, "data")
		env := []string{"GRANARY_DATA_DIR=" + dataDir, "GRANARY_ADMIN_LISTEN=", "GRANARY_DATA_RESERVE=4Mi",
			"GRANARY_METADATA_SNAPSHOTS=2"}
		if !useConfigFile {
			env = append(env, st.storageEnv(m)...)
		}
		m.Node = cluster.Options{Binary: j.Binary, Folder: j.Root, Env: env}.PrepareNode(cluster.NodeSpec{
			Name:  machineName(i),
			Zone:  fmt.Sprint("zone", i+1),
			S3:    fmt.Sprint("127.0.0.1:", 4000+i),
			Peers: fmt.Sprint("127.0.0.1:", 5000+i),
		})
		m.DataDir = dataDir
		st.machines, st.Nodes = append(st.machines, m), append(st.Nodes, m.Node)
	}
	return st, nil
}

func (s *site) keyFile() string { return filepath.Join(s.root, "master.key") }

func (s *site) storageEnv(m *machine) (env []string) {
	switch disks := blockDisks(m.dir, s.settings); len(disks) {
	case 0:
	case 1:
		env = append(env, "GRANARY_DATA_BLOCK_DIR="+disks[0])
	default:
		env = append(env, "GRANARY_DATA_DISKS="+strings.Join(disks, ","))
	}
	if s.settings.value(dimEncryption) == "on" {
		env = append(env, "GRANARY_ENCRYPTION_KEY_FILE="+s.keyFile())
	}
	return env
}

// useKey gives each machine an S3 client with an access key.
func (s *site) useKey(key cluster.AccessKey) (err error) {
	s.Key = key
	for i, m := range s.machines {
		if m.client, err = s.S3Client(i); err != nil {
			return err
		}
	}
	return nil
}

// logf adds a line to the transcript.
func (s *site) logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%5.1fs %s\n", time.Since(s.began).Seconds(), fmt.Sprintf(format, args...))
}

// shutDown kills the nodes and adds their logs to the transcript. It returns an error if one has panicked.
func (s *site) shutDown() error {
	if u, err := s.Usage(); err == nil {
		s.logf("the running nodes have used %v of CPU time", u.CPU)
	}
	err := s.Close()
	for _, m := range s.machines {
		log := m.readLog()
		fmt.Fprintf(os.Stderr, "\nLog of %s:\n%s", m.Name, log)
		err = errors.Join(err, paniclog.Check(log))
	}
	return err
}

func (m *machine) readLog() string {
	text, _ := os.ReadFile(m.LogFile) // there is none before the first start
	return string(text)
}

// start starts a stopped node as an operator would, by default with "granary server".
func (m *machine) start(args ...string) error {
	m.exits = 0
	m.refusal = ""
	m.status = nil
	if len(args) == 0 {
		args = []string{"server"}
	}
	m.logStart = len(m.readLog())
	return m.StartProcess(args...)
}

var logLine = regexp.MustCompile(`(?m)^time=.*\n`)

// isRestartable reports whether the packaged systemd unit would start the exited node again.
func (m *machine) isRestartable() bool {
	return m.ExitCode() != 0 && m.ExitCode() != 2 && m.ExitCode() != 3
}

// poll updates the status of a node, and restarts it after a failure as systemd would. After repeated
// failures, it records the refusal instead. Even a clear refusal is tried twice, in case the first start
// destroyed its evidence.
func (m *machine) poll(ctx context.Context) error {
	m.status = nil
	if m.Running() {
		var status statusapi.Status
		if admin.GetStatus.Call(ctx, m.AdminClient(requestTimeout), statusapi.StatusQuery{}, &status) == nil {
			m.status = &status
		}
		return nil
	}
	if m.refusal != "" {
		return nil
	}

	log := m.readLog()
	output := strings.TrimSpace(logLine.ReplaceAllString(log[m.logStart:], ""))
	if m.exits++; !m.isRestartable() || m.exits > 3 || (m.exits > 1 && codeLine.MatchString(output)) {
		m.refusal = fmt.Sprintf("exit code %d: %s", m.ExitCode(), output)
		return nil
	}
	m.logStart = len(log)
	return m.Start()
}

func (m *machine) isReady() bool { return m.status != nil && m.status.Ready }

// hasSettled reports whether a node is ready, and no longer has the warnings that follow every start. A node with a
// failed disk keeps them, so it is not waited for.
func (m *machine) hasSettled() bool {
	return m.isReady() && !slices.ContainsFunc(m.status.Warnings, func(w health.Warning) bool {
		followsStart := w.Kind == warning.BlocksUnconfirmed || w.Kind == warning.NodeCatchingUp
		isIntactSubject := func(n diagnosis.Node) bool { return n.ID == w.Subject && n.Disks == "" }
		return followsStart && slices.ContainsFunc(m.status.Nodes, isIntactSubject)
	})
}

func (m *machine) isHealthy() bool {
	return m.status != nil && m.status.Health.State == diagnosis.Healthy
}

// putProbe stores a new object that needs a block file, and one that needs a record in a pack.
func (m *machine) putProbe(ctx context.Context) (err error) {
	for _, packed := range []bool{false, true} {
		id := nextBlockID(uint64(time.Now().UnixNano()), packed)
		name := objectName(fmt.Sprint(probeBucket, "/", id))
		err = errors.Join(err, write{name, content.Content{ID: id, Size: blockSize}}.send(ctx, m.client))
	}
	return err
}

// verifyAll is "granary verify --full --wait".
func (m *machine) verifyAll(ctx context.Context) (report *verify.Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	client := m.AdminClient(requestTimeout)
	if err := admin.StartVerification.Call(ctx, client, repairapi.VerifyRequest{Full: true}, &report); err != nil {
		return nil, err
	}
	var callErr error
	err = cluster.Poll(ctx, pollInterval, func() error {
		var now diagnosis.Integrity
		if callErr = admin.GetIntegrity.Call(ctx, client, nil, &now); callErr == nil && now.Full.Running() {
			return errors.New("the verification is still running")
		}
		if report = now.Full; callErr == nil && report == nil {
			callErr = errors.New("the verification has disappeared")
		}
		return nil
	})
	return report, errors.Join(err, callErr)
}

// scrub is "granary scrub start".
func (m *machine) scrub(ctx context.Context) error {
	return admin.StartScrub.Call(ctx, m.AdminClient(requestTimeout), nil, &repairapi.ScrubStatus{})
}

// whileFrozen calls f while the running nodes among some machines are suspended, so that their files do not
// change.
func whileFrozen(ctx context.Context, machines []*machine, f func() error) error {
	for _, m := range machines {
		if m.Signal(syscall.SIGSTOP) != nil {
			continue // it has exited
		}
		defer m.Signal(syscall.SIGCONT)
		if err := cluster.Poll(ctx, time.Millisecond, m.CheckSuspended); err != nil {
			return err
		}
	}
	return f()
}

// pretendOlderVersion makes the next start of a stopped node the first one of a new version.
func (m *machine) pretendOlderVersion() error {
	return os.WriteFile(filepath.Join(m.DataDir, "VERSION"), []byte("0.1.0, feature level 1\n"), 0o600)
}
