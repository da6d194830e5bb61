package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin/repairapi"
	"granary/prod/internal/daemon"
)

// TestSnapshotOfDeletedObjects takes a snapshot of a real server, deletes its small objects and kills it. The space
// must return by itself, and the snapshot must bring the objects back.
func TestSnapshotOfDeletedObjects(t *testing.T) {
	dir := t.TempDir()
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	run := func(args ...string) string {
		code, text := startGranary(t, dir, args...).awaitExit()
		if code != 0 {
			t.Fatalf("%v: exit %d: %s", args, code, text)
		}
		return text
	}
	serve := func() (*process, *minio.Client) {
		server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
		address := server.awaitOutput(`endpoint +http://(\S+)\n`)[1]
		raw, err := os.ReadFile(filepath.Join(dir, "granary-data", "dev.json"))
		must(err)
		var key daemon.DevCredentials
		must(json.Unmarshal(raw, &key))
		client, err := minio.New(address, &minio.Options{
			Region: "us-east-1",
			Creds:  credentials.NewStaticV4(key.KeyID, key.Secret, ""),
		})
		must(err)
		return server, client
	}
	kill := func(server *process) { server.signal(syscall.SIGKILL); server.awaitExit() }
	expectValueFiles := func(want int) {
		t.Helper()
		files, _ := filepath.Glob(filepath.Join(dir, "granary-data", "metadata.db-values", "*"))
		if len(files) != want {
			t.Errorf("value files %v, want %d", files, want)
		}
	}

	const objects, size = 5, 16 << 10
	content := func(i int) string { return strings.Repeat(fmt.Sprint(i), size) }
	server, client := serve()
	for i := range objects {
		_, err := client.PutObject(t.Context(), daemon.DevBucket, fmt.Sprint(i), strings.NewReader(content(i)), size,
			minio.PutObjectOptions{})
		must(err)
	}
	var snapshot repairapi.SnapshotResult
	must(json.Unmarshal([]byte(run("snapshot", "create", "--json")), &snapshot))
	expectValueFiles(1)
	for i := range objects {
		must(client.RemoveObject(t.Context(), daemon.DevBucket, fmt.Sprint(i), minio.RemoveObjectOptions{}))
	}
	kill(server)
	server, _ = serve()
	expectValueFiles(0)
	kill(server)

	run("snapshot", "restore", snapshot.Name)
	_, client = serve()
	for i := range objects {
		o, err := client.GetObject(t.Context(), daemon.DevBucket, fmt.Sprint(i), minio.GetObjectOptions{})
		must(err)
		if got, err := io.ReadAll(o); err != nil || string(got) != content(i) {
			t.Errorf("object %d: %.20q, %v", i, got, err)
		}
	}
}
