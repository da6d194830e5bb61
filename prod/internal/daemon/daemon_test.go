package daemon

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/lib/kv/keysum"
	"granary/core/rt"
	"granary/core/store/identity"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon/internal/edge"
	"granary/prod/internal/storage/datadir/adminsock"
	"granary/sim/paniclog"
	"granary/sim/testtier"
)

// waitMax bounds every wait of these tests. A sound run never reaches it.
const waitMax = 20 * time.Second

// logBuffer is a log that may be written while it is read.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// options are those of a --dev store in a folder, on free ports, that does not wait for the disk.
func options(folder string) Options {
	c := config.Default()
	c.Data.Dir, c.S3.Listen = folder, "127.0.0.1:0"
	c.Data.Fsync, c.Metadata.Fsync = false, false
	return Options{
		Config:  c,
		Dev:     true,
		Version: "test",
		Log:     &logBuffer{},
		Exit:    func(code int) { panic(fmt.Sprint("exit ", code)) },
	}
}

// start starts a daemon that the end of the test stops.
func start(t testing.TB, opts Options) *Daemon {
	t.Helper()
	testtier.SkipSlow(t, "TestDev", "TestDataDirIsPrivate", "TestStopFinishesRequests")
	d, err := Start(context.Background(), opts)
	if err != nil {
		t.Fatalf("%v\n%v", err, opts.Log)
	}
	t.Cleanup(func() {
		d.StopWithShortTimeout()
		if err := paniclog.Check(fmt.Sprint(opts.Log)); err != nil {
			t.Error(err)
		}
	})
	return d
}

// s3Client returns an S3 client for a --dev store.
func s3Client(t testing.TB, d *Daemon) *minio.Client {
	t.Helper()
	c, err := minio.New(strings.TrimPrefix(d.S3URL(), "http://"), &minio.Options{
		Creds:  credentials.NewStaticV4(d.DevCredentials().KeyID, d.DevCredentials().Secret, ""),
		Region: "us-east-1",
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// overSocket returns an HTTP client of the admin socket.
func overSocket(d *Daemon) *http.Client {
	return &http.Client{
		Timeout: waitMax,
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return DialAdmin(ctx, d.DataDir())
			},
		},
	}
}

func get(t *testing.T, c *http.Client, url string) (int, string) {
	t.Helper()
	resp, err := c.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}

// TestDev puts objects into a --dev store and gets them back, also after a restart.
func TestDev(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "data")
	opts := options(folder)
	opts.Config.Data.Fsync, opts.Config.Metadata.Fsync = true, true
	d := start(t, opts)
	first := d.DevCredentials()
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	small, large := []byte("hello"), bytes.Repeat([]byte("0123456789abcdef"), 200_000)
	c := s3Client(t, d)
	for key, data := range map[string][]byte{"small": small, "a/large": large} {
		if _, err := c.PutObject(ctx, DevBucket, key, bytes.NewReader(data), int64(len(data)),
			minio.PutObjectOptions{}); err != nil {
			t.Fatalf("put %s: %v\n%v", key, err, d.opts.Log)
		}
	}
	if code, text := get(t, overSocket(d), "http://x/readyz"); code != 200 {
		t.Errorf("readyz: %d %s", code, text)
	}
	if code, text := get(t, overSocket(d), "http://x/metrics"); code != 200 ||
		!strings.Contains(text, `granary_s3_requests_total{operation="PutObject",status="200"} 2`) ||
		!strings.Contains(text, `granary_job_speed_limit_bytes_per_second{name="scrub"} 1.6777216e+07`) ||
		!strings.Contains(text, `granary_job_blocked{name="scrub"} 0`) ||
		!strings.Contains(text, "granary_disk_free_bytes") {
		t.Errorf("metrics: %d %.300s", code, text)
	}
	stop, stopped := context.WithTimeout(ctx, waitMax)
	defer stopped()
	if err := d.Stop(stop); err != nil {
		t.Fatalf("stop: %v", err)
	}
	d = start(t, options(folder))
	if d.DevCredentials() != first {
		t.Errorf("the credentials changed from one start to the next")
	}
	for key, want := range map[string][]byte{"small": small, "a/large": large} {
		o, err := s3Client(t, d).GetObject(ctx, DevBucket, key, minio.GetObjectOptions{})
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(o)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("get %s: %d bytes, %v, want %d", key, len(got), err, len(want))
		}
	}
	if err := d.node.Tables().Store.CheckDigests(); err != nil {
		t.Error(err)
	}
	if text := fmt.Sprint(d.opts.Log); strings.Contains(text, first.Secret) {
		t.Errorf("the log holds the secret:\n%s", text)
	}
}

// TestDataDirIsPrivate checks that only the owner can access the data directory, the socket and the files
// with secrets, even if the directory already existed.
func TestDataDirIsPrivate(t *testing.T) {
	folder := t.TempDir()
	if err := os.Chmod(folder, 0o755); err != nil {
		t.Fatal(err)
	}
	d := start(t, options(folder))
	for name, want := range map[string]os.FileMode{
		".":            0o700,
		adminsock.Name: 0o600,
		"node.key":     0o600,
		"dev.json":     0o600,
		"LOCK":         0o600,
		"FORMAT":       0o600,
		"metadata.db":  0o600,
	} {
		info, err := os.Stat(filepath.Join(d.DataDir(), name))
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has mode %04o, want %04o", name, got, want)
		}
	}
}

// TestLongSocketPath checks that the admin socket works when its path exceeds the kernel's limit.
func TestLongSocketPath(t *testing.T) {
	folder := filepath.Join(t.TempDir(), strings.Repeat("long/", 30))
	d := start(t, options(folder))
	if code, _ := get(t, overSocket(d), "http://x/livez"); code != 200 {
		t.Errorf("livez: %d", code)
	}
	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(folder, adminsock.Name)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is still there: %v", err)
	}
}

// TestAdminOverTCP checks that TCP requests without a token may only use the health probes and, from
// loopback, read the metrics.
func TestAdminOverTCP(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Admin = config.Admin{Listen: "127.0.0.1:0"}
	d := start(t, opts)
	_, token, err := d.node.Identities().AdminTokens.Create(t.Context(),
		identity.AdminToken{Name: "test", Scope: "read"})
	if err != nil {
		t.Fatal(err)
	}
	ask := func(path, bearer string) int {
		req, err := http.NewRequest("GET", "http://"+d.AdminAddr()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if bearer != "" {
			req.Header.Set("Authorization", "Bearer "+bearer)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	for _, c := range []struct {
		path, bearer string
		want         int
	}{
		{path: "/livez", bearer: "", want: 200},
		{path: "/readyz", bearer: "", want: 200},
		{path: "/metrics", bearer: "", want: 200},
		{path: "/v1/status", bearer: "", want: 401},
		{path: "/v1/status", bearer: "x" + token, want: 401},
		{path: "/v1/status", bearer: token, want: 200},
		{path: "/v1/keys", bearer: "", want: 401},
		{path: "/v1/keys/" + d.DevCredentials().KeyID, bearer: token, want: 200},
		{path: "/v1/keys/" + d.DevCredentials().KeyID + "/secret", bearer: token, want: 403},
	} {
		if got := ask(c.path, c.bearer); got != c.want {
			t.Errorf("GET %s: %d, want %d", c.path, got, c.want)
		}
	}
	if resp, err := http.Get(d.S3URL() + "/metrics"); err != nil || resp.StatusCode == 200 {
		t.Errorf("the S3 port answers /metrics: %v %v", resp.Status, err)
	}
}

// TestStalledClientIsDisconnected checks that a client that stops in the middle of a body is disconnected,
// but a slow client is not.
func TestStalledClientIsDisconnected(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.S3.StallTimeout, opts.Config.S3.HeaderTimeout = 200*time.Millisecond, 200*time.Millisecond
	d := start(t, opts)
	c, answer := beginPut(t, d, "half", 100)
	fmt.Fprint(c, "half")
	resp, err := http.ReadResponse(answer, nil)
	if err != nil || resp.StatusCode != 400 || !resp.Close {
		t.Errorf("a stalled client: %v, %v, want 400 and the end", resp, err)
	}
	if _, err := io.Copy(io.Discard, c); err != nil {
		t.Errorf("a stalled client was not cut: %v", err)
	}
	idle := dialS3(t, d)
	fmt.Fprint(idle, "GET /")
	if _, err := io.Copy(io.Discard, idle); err != nil {
		t.Errorf("a client without a whole header was not cut: %v", err)
	}
}

// TestExpectContinue checks that 100 Continue is sent even for an empty body, that a rejected request is
// answered without waiting for its body, and that a client that sends the body anyway can read the response.
func TestExpectContinue(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.S3.StallTimeout = time.Hour
	d := start(t, opts)
	for _, c := range []struct {
		name, bucket string
		size, sent   int
		want         []int
	}{
		{name: "empty body", bucket: DevBucket, size: 0, sent: 0, want: []int{100, 200}},
		{name: "missing bucket", bucket: "no-such-bucket", size: 1000, sent: 0, want: []int{404}},
		{name: "missing bucket, large body", bucket: "no-such-bucket", size: 1 << 30, sent: 0, want: []int{404}},
		{
			name:   "missing bucket, impatient client",
			bucket: "no-such-bucket",
			size:   16 << 20,
			sent:   16 << 20,
			want:   []int{404},
		},
	} {
		u, err := s3Client(t, d).PresignedPutObject(t.Context(), c.bucket, "key", time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		conn := dialS3(t, d)
		fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\nExpect: 100-continue\r\n\r\n",
			u.RequestURI(), u.Host, c.size)
		if _, err := conn.Write(make([]byte, c.sent)); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		answer := bufio.NewReader(conn)
		for _, want := range c.want {
			resp, err := http.ReadResponse(answer, nil)
			if err != nil {
				t.Fatalf("%s: %v, want %d", c.name, err, want)
			}
			if resp.StatusCode != want {
				t.Errorf("%s: %s, want %d", c.name, resp.Status, want)
			}
		}
	}
}

func dialS3(t *testing.T, d *Daemon) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", strings.TrimPrefix(d.S3URL(), "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(waitMax)); err != nil {
		t.Fatal(err)
	}
	return c
}

// beginPut sends the head of a PUT and returns once the server waits for its body.
func beginPut(t *testing.T, d *Daemon, key string, size int) (net.Conn, *bufio.Reader) {
	t.Helper()
	u, err := s3Client(t, d).PresignedPutObject(context.Background(), DevBucket, key, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	c := dialS3(t, d)
	fmt.Fprintf(c, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\nExpect: 100-continue\r\n\r\n",
		u.RequestURI(), u.Host, size)
	answer := bufio.NewReader(c)
	line, err := answer.ReadString('\n')
	if err != nil || !strings.Contains(line, "100 Continue") {
		t.Fatalf("the server does not want the body: %q, %v\n%v", line, err, d.opts.Log)
	}
	if _, err := answer.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return c, answer
}

// TestStopFinishesRequests checks that a stopping node finishes the request in progress, accepts no new ones,
// and reports its state at /readyz.
func TestStopFinishesRequests(t *testing.T) {
	d := start(t, options(t.TempDir()))
	ctx, cancel := context.WithTimeout(context.Background(), waitMax)
	defer cancel()
	c, answer := beginPut(t, d, "slow", 64<<10)
	stopped := make(chan error, 1)
	go func() { stopped <- d.Stop(ctx) }()
	for {
		code, text := get(t, overSocket(d), "http://x/readyz")
		if code == 503 && strings.Contains(text, "stopping") {
			break
		}
		if ctx.Err() != nil {
			t.Fatalf("readyz: %d %s", code, text)
		}
	}
	for {
		c, err := net.Dial("tcp", strings.TrimPrefix(d.S3URL(), "http://"))
		if err != nil {
			break
		}
		c.Close()
		if ctx.Err() != nil {
			t.Fatal("new connections are accepted while stopping")
		}
	}
	if _, err := c.Write(make([]byte, 64<<10)); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(answer, nil)
	if err != nil || resp.StatusCode != 200 {
		t.Errorf("the request under way: %v, %v\n%v", resp, err, d.opts.Log)
	}
	if err := <-stopped; err != nil {
		t.Errorf("stop: %v", err)
	}
}

// TestStopAbortsRequestsAtDeadline checks that Stop aborts a request at its deadline and still closes the
// store cleanly.
func TestStopAbortsRequestsAtDeadline(t *testing.T) {
	folder := t.TempDir()
	d := start(t, options(folder))
	c, _ := beginPut(t, d, "never", 100)
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if err := d.Stop(ended); err == nil {
		t.Error("Stop does not say that a request was cut")
	}
	if _, err := io.Copy(io.Discard, bufio.NewReader(c)); err != nil &&
		!strings.Contains(err.Error(), "reset") {
		t.Errorf("the connection was left open: %v", err)
	}
	start(t, options(folder))
}

// TestFatalErrorsEndProcess checks that a failed sync, or an invariant violation in a task or request,
// terminates the process.
func TestFatalErrorsEndProcess(t *testing.T) {
	codes := make(chan int, 10)
	opts := options(t.TempDir())
	opts.Exit = func(code int) { codes <- code }
	d := start(t, opts)
	h := &edge.Handler{
		Env:          d.env,
		StallTimeout: time.Second,
		Next:         http.HandlerFunc(func(http.ResponseWriter, *http.Request) { rt.Break("numbers: %d", 42) }),
	}
	func() {
		defer func() { recover() }()
		h.ServeHTTP(discardWriter{}, &http.Request{Body: http.NoBody})
	}()
	d.onStoreFailure(errors.New("fsync: EIO"))
	for range 2 {
		select {
		case code := <-codes:
			if code != ExitFatal {
				t.Errorf("exit code %d, want %d", code, ExitFatal)
			}
		case <-time.After(waitMax):
			t.Fatal("the process was not ended")
		}
	}
	for _, want := range []string{"numbers: 42", "fsync: EIO"} {
		if text := fmt.Sprint(opts.Log); !strings.Contains(text, want) {
			t.Errorf("the log lacks %q:\n%s", want, text)
		}
	}
}

type discardWriter struct{}

func (discardWriter) Header() http.Header         { return http.Header{} }
func (discardWriter) Write(p []byte) (int, error) { return len(p), nil }
func (discardWriter) WriteHeader(int)             {}

// TestStartFails checks that a failed start reports the cause and releases all resources.
func TestStartFails(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	folder := t.TempDir()
	for want, change := range map[string]func(*Options){
		"address already in use": func(o *Options) { o.Config.S3.Listen = taken.Addr().String() },
		"admin.listen":           func(o *Options) { o.Config.Admin.Listen = taken.Addr().String() },
		"certificate for S3": func(o *Options) {
			o.Config.S3.TLSCert, o.Config.S3.TLSKey = "none", "none"
		},
		"peers.listen": func(o *Options) {
			o.Config.Data.Dir, o.Dev = t.TempDir(), false
			o.Config.Peers.Listen = taken.Addr().String()
		},
	} {
		opts := options(folder)
		change(&opts)
		d, err := Start(context.Background(), opts)
		if err == nil {
			d.StopWithShortTimeout()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Start: %v, want %q", err, want)
		}
	}
	start(t, options(folder)) // nothing holds the folder
}

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// keyFile writes a file of master keys, and returns its path.
func keyFile(t testing.TB, keys ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(strings.Join(keys, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A damaged key ends the process with a code after which systemd starts it again.
func TestDamagedKeyEndsWithRestart(t *testing.T) {
	code := 0
	opts := options(t.TempDir())
	opts.Exit = func(c int) { code = c }
	start(t, opts).onStoreFailure(fmt.Errorf("a row: %w", keysum.ErrDamaged))
	if code != 1 {
		t.Errorf("exit code %d", code)
	}
}
