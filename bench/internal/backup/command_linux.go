package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/internal/lights3"
	"granary/bench/parallel"
	"granary/bench/report"
	"granary/core/api/admin/route"
)

const (
	largeSize = 50e6
	writers   = 32
)

// benchmark holds the flags and the results.
type benchmark struct {
	granary, before, minio, garage string
	small, large, versions         int
	outage                         time.Duration

	dir    string // of the current part
	rows   strings.Builder
	missed error
}

// Main runs the backup subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	b := &benchmark{}
	h.GranaryFlag(&b.granary)
	h.ProgramFlag(&b.before, "before", "", "`path` of an earlier granary binary")
	h.ProgramFlag(&b.minio, "minio", "", "`path` of MinIO")
	h.ProgramFlag(&b.garage, "garage", "", "`path` of Garage 2")
	h.Flags.IntVar(&b.small, "small", 100_000, "speed: number of objects of 4 KiB")
	h.Flags.IntVar(&b.large, "large", 20, "speed: number of objects of 50 MB")
	h.Flags.IntVar(&b.versions, "versions", 1_000_000, "memory: number of tiny versions")
	h.Flags.DurationVar(&b.outage, "outage", 10*time.Minute, "line: duration of the outage")
	only := h.Flags.String("only", "", "run one part: speed, memory, line, idle or destinations")
	h.ResultsFlag()
	if err := h.Setup(ctx); err != nil {
		return err
	}
	for _, part := range []struct {
		name, needs string
		run         func(context.Context) error
	}{
		{"speed", b.minio, b.measureSpeed}, {"memory", b.granary, b.measureMemory}, {"idle", b.before, b.measureIdle},
		{"destinations", b.minio + b.garage, b.testDestinations}, {"line", b.granary, b.measureLines},
	} {
		if part.needs == "" || (*only != "" && *only != part.name) {
			continue
		}
		b.dir = filepath.Join(h.Dir, part.name)
		if err := errors.Join(part.run(ctx), h.RemoveUnlessKept(b.dir)); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	if b.rows.Len() == 0 {
		return errors.New("no part has run: check -only, -minio, -garage and -before")
	}
	return errors.Join(b.missed, h.WriteReport("backup.md",
		fmt.Sprintf("# Backups\n\n`go run ./bench backup -small %d "+
			"-large %d -versions %d`, one sample each.\n\n%s\n\n| Measurement | Result | Target |\n|---|---|---|\n%s",
			b.small, b.large, b.versions, h.MachineInfo, &b.rows)))
}

func (b *benchmark) addRow(name, result, target string) {
	fmt.Printf("%s: %s\n", name, result)
	fmt.Fprintf(&b.rows, "| %s | %s | %s |\n", name, result, target)
}

func (b *benchmark) addTarget(name string, value, limit float64) {
	b.addRow(name, fmt.Sprintf("%.3g", value), fmt.Sprint("at most ", limit))
	if value > limit {
		b.missed = errors.Join(b.missed, fmt.Errorf("%s: %.3g exceeds %v", name, value, limit))
	}
}

func (b *benchmark) options(binary, folder string) cluster.Options {
	return cluster.Options{Binary: binary, Folder: filepath.Join(b.dir, folder)}
}

// sample is the cost of one command.
type sample struct {
	seconds, cpuSeconds, peakMB float64
	output                      string
}

// String returns the times and the memory.
func (s sample) String() string {
	return fmt.Sprintf("%.1f s, %.1f CPU s, %.0f MB", s.seconds, s.cpuSeconds, s.peakMB)
}

func measureCommand(ctx context.Context, env []string, program string, args ...string) (sample, error) {
	cmd, began := exec.CommandContext(ctx, program, args...), time.Now()
	cmd.Env = append(slices.Clip(env), "GRANARY_PASSPHRASE=a passphrase for tests", "GOGC=100",
		"GRANARY_BACKUP_ALLOW_LOCAL=1")
	cmd.SysProcAttr = cluster.DieWithParent()
	out, err := cmd.CombinedOutput()
	if err != nil {
		return sample{}, fmt.Errorf("%s %q: %w\n%s", program, args, err, out)
	}
	state := cmd.ProcessState
	return sample{time.Since(began).Seconds(), (state.UserTime() + state.SystemTime()).Seconds(),
		float64(state.SysUsage().(*syscall.Rusage).Maxrss) * 1024 / 1e6, string(out)}, nil
}

func send(c *cluster.Cluster, r lights3.Request) error {
	conn := lights3.Conn{Cluster: c}
	defer conn.Close()
	_, err := conn.Send(r)
	return err
}

func createBucket(c *cluster.Cluster, name string) error {
	return send(c, lights3.Request{Method: "PUT", Path: "/" + name})
}

// putObjects writes random content count times, to the given number of keys in one folder of the bucket demo.
func putObjects(c *cluster.Cluster, folder string, count, keys int, size int64) error {
	return parallel.All(writers, func(first int) (err error) {
		conn := lights3.Conn{Cluster: c}
		defer conn.Close()
		for i := first; i < count && err == nil; i += writers {
			_, err = conn.Send(lights3.Request{
				Method:     "PUT",
				Path:       fmt.Sprintf("/demo/%s/%07d", folder, i%keys),
				Source:     io.LimitReader(rand.Reader, size),
				SourceSize: size,
			})
		}
		return err
	})
}

// startCounter starts a proxy that counts the requests to a server.
func startCounter(address string, requests *atomic.Int64) *httptest.Server {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		proxy.ServeHTTP(w, r)
	}))
}

func destinationEnv(key cluster.AccessKey) []string {
	return []string{"GRANARY_BACKUP_KEY=" + key.ID, "GRANARY_BACKUP_SECRET=" + key.Secret}
}

func rcloneRemote(endpoint string, key cluster.AccessKey, bucket string) string {
	return fmt.Sprintf(":s3,provider=Minio,endpoint=%q,access_key_id=%q,secret_access_key=%q:%s", endpoint, key.ID,
		key.Secret, bucket)
}

func (b *benchmark) measureSpeed(ctx context.Context) error {
	source, _, err := cluster.StartDev(ctx, b.options(b.granary, "source"))
	if err != nil {
		return err
	}
	defer source.Close()
	minio, err := cluster.StartMinIO(ctx, b.options(b.minio, "minio"))
	if err != nil {
		return err
	}
	defer minio.Close()
	if err := errors.Join(createBucket(minio, "granary"), createBucket(minio, "rclone"),
		putObjects(source, "small", b.small, b.small, 4096),
		putObjects(source, "large", b.large, b.large, largeSize)); err != nil {
		return err
	}

	var requests atomic.Int64
	counter := startCounter(minio.Nodes[0].S3, &requests)
	defer counter.Close()
	env := append(source.Nodes[0].Env(), destinationEnv(minio.Key)...)
	create := []string{b.granary, "backup", "create", counter.URL + "/granary", "--reread", "0", "--json"}
	sync := []string{"rclone", "sync", "--fast-list", "--checksum", "--transfers", "16",
		rcloneRemote("http://"+source.Nodes[0].S3, source.Key, "demo"), rcloneRemote(counter.URL, minio.Key, "rclone")}
	names := []string{"First run", "First run of rclone", "Unchanged run", "Unchanged run of rclone"}
	var seconds, counts []float64
	for i, command := range [][]string{append(create, "--new"), sync, create, sync} {
		s, err := measureCommand(ctx, env, command[0], command[1:]...)
		if err != nil {
			return err
		}
		seconds, counts = append(seconds, s.seconds), append(counts, float64(requests.Swap(0)))
		b.addRow(names[i], fmt.Sprintf("%v, %.0f requests to MinIO", s, counts[i]), "")
	}
	b.addTarget("Time of a first run, relative to rclone", seconds[0]/seconds[1], 0.5)
	b.addTarget("Its requests to MinIO, relative to rclone", counts[0]/counts[1], 0.01)
	return b.measureChangedTag(ctx, source, env, create[1:])
}

// measureChangedTag counts the requests to the cluster of a run before which one tag has changed.
func (b *benchmark) measureChangedTag(ctx context.Context, source *cluster.Cluster, env, create []string) error {
	const tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
	err := send(source, lights3.Request{
		Method: "PUT",
		Path:   "/demo/small/0000000",
		Query:  "tagging=",
		Body:   []byte(tags),
	})
	if err != nil {
		return err
	}
	counter := &adminCounter{client: source.Nodes[0].AdminClient(time.Minute)}
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: counter,
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.RequestURI = "" },
	})
	defer proxy.Close()
	s, err := measureCommand(ctx, env, b.granary, append(create, "--admin", proxy.URL)...)
	if err != nil || !strings.Contains(s.output, `"changed": 1,`) {
		return errors.Join(fmt.Errorf("the changed tag was not noticed: %s", s.output), err)
	}
	b.addTarget("Requests to the cluster in a run that finds one changed tag", float64(counter.requests.Load()),
		float64(20+b.small/500))
	return nil
}

// adminCounter counts the requests to a node's admin socket.
type adminCounter struct {
	client   route.Client
	requests atomic.Int64
}

// RoundTrip implements http.RoundTripper.
func (c *adminCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	return c.client.Send(r)
}

// measureMemory starts the new node separately, so that its memory does not count for init --from.
func (b *benchmark) measureMemory(ctx context.Context) error {
	source, _, err := cluster.StartDev(ctx, b.options(b.granary, "source"))
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := cluster.StartWithoutCluster(ctx, b.options(b.granary, "target"), source.Key)
	if err != nil {
		return err
	}
	defer target.Close()
	_, err = source.Nodes[0].RunCommand(ctx, "bucket", "versioning", "demo", "--enable")
	if err = errors.Join(err, putObjects(source, "tiny", b.versions, b.versions*3/4+1, 32)); err != nil {
		return err
	}

	for _, command := range []string{"backup create --new", "backup create", "backup check", "init --zone z --from"} {
		n := source.Nodes[0]
		if strings.HasPrefix(command, "init") {
			n = target.Nodes[0]
		}
		s, err := measureCommand(ctx, n.Env(), b.granary, append(strings.Fields(command), b.dir+"/backup")...)
		if err != nil {
			return err
		}
		b.addRow("Tiny versions: `"+command+"`", s.String(), "")
		if command != "backup check" {
			b.addTarget("Peak MB of `"+command+"`", s.peakMB, 400)
		}
	}
	return nil
}

// measureIdle compares the medians of five servers of each binary.
func (b *benchmark) measureIdle(ctx context.Context) error {
	const servers = 5
	var clusters []*cluster.Cluster
	for i, binary := range slices.Repeat([]string{b.before, b.granary}, servers) {
		o := b.options(binary, fmt.Sprint(i))
		o.Env = []string{"GOGC="}
		c, _, err := cluster.StartDev(ctx, o)
		if err != nil {
			return err
		}
		defer c.Close()
		clusters = append(clusters, c)
	}
	if err := harness.Sleep(ctx, 150*time.Second); err != nil { // includes a periodic garbage collection
		return err
	}
	var megabytes [2][]float64
	for i, c := range clusters {
		usage, err := c.Usage()
		if err != nil {
			return err
		}
		megabytes[i%2] = append(megabytes[i%2], float64(usage.Anon)/1e6)
		slices.Sort(megabytes[i%2])
	}
	b.addRow("Anonymous MB of idle servers, before and now", fmt.Sprintf("%.1f", megabytes), "")
	b.addTarget("Growth of their median", megabytes[1][servers/2]-megabytes[0][servers/2], 2)
	return nil
}

func (b *benchmark) testDestinations(ctx context.Context) error {
	for i, system := range []report.System{report.MinIO, report.Garage} {
		binary := []string{b.minio, b.garage}[i]
		if binary == "" {
			continue
		}
		c, err := cluster.StartSystem(ctx, system, b.options(binary, fmt.Sprint(i)), 1)
		if err != nil {
			return err
		}
		test := exec.CommandContext(ctx, "go", "test", "-vet=off", "-count=1", "-run", "^TestBackupOfWholeCluster$",
			"./prod/internal/cli")
		test.Env = slices.Concat(os.Environ(), destinationEnv(c.Key),
			[]string{"BACKUP_TEST_DESTINATION=http://" + c.Nodes[0].S3 + "/backups/granary"})
		test.Stdout, test.Stderr = os.Stdout, os.Stderr
		if err := errors.Join(createBucket(c, "backups"), test.Run(), c.Close()); err != nil {
			return fmt.Errorf("%v: %w", system, err)
		}
		b.addRow(fmt.Sprintf("Backup to %v, and restore", system), "passed", "")
	}
	return nil
}
