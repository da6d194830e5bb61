package load

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// measureMove measures "aws s3 mv" of a large object to another bucket, which the AWS CLI does with UploadPartCopy. Its
// main result is the traffic between the nodes, so it runs only where that is measured.
func (b *clusterBenchmark) measureMove(ctx context.Context) error {
	const target, size = "moved", 32 << 20
	move := workload{"aws s3 mv", "32 MiB", size, 1, 1}
	if !b.measuresTraffic || !b.isSelected(b.name+" "+move.op+" "+move.size) {
		return nil
	}
	if _, err := exec.LookPath("aws"); err != nil {
		fmt.Printf("skipping %s: %v\n", move.op, err)
		return nil
	}

	data := content.Content{ID: b.lastContentID.Add(1), Size: size}.Bytes()
	file := filepath.Join(b.harness.Dir, "video")
	if err := os.WriteFile(file, data, 0o600); err != nil {
		return err
	}
	if err := b.clients[0].MakeBucket(ctx, target, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	if err := b.runAWS(ctx, "cp", file, "s3://"+bucket+"/video"); err != nil {
		return err
	}

	err := b.measureWorkload(ctx, move, func(int, *minio.Core) error {
		return b.runAWS(ctx, "mv", "s3://"+bucket+"/video", "s3://"+target+"/video")
	})
	if err != nil {
		return err
	}
	return checkRange(ctx, b.clients[len(b.clients)-1], target, "video", 0, data)
}

// runAWS runs a command of "aws s3" against the first node, without the settings of the user.
func (b *clusterBenchmark) runAWS(ctx context.Context, args ...string) error {
	endpoint := []string{"--endpoint-url", "http://" + b.cluster.Nodes[0].S3, "s3"}
	cmd := exec.CommandContext(ctx, "aws", append(endpoint, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + b.harness.Dir, "AWS_DEFAULT_REGION=" + cluster.Region,
		"AWS_ACCESS_KEY_ID=" + b.cluster.Key.ID, "AWS_SECRET_ACCESS_KEY=" + b.cluster.Key.Secret}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("aws s3 %s: %w: %s", args[0], err, out)
	}
	return nil
}
