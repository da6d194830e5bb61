//go:build linux

package clients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"granary/bench/cluster"
)

// terraformTrial tests Terraform's AWS provider with the resources in terraform/main.tf.
type terraformTrial struct{ s3Client }

var terraform = terraformTrial{shellClient("terraform", "terraform", endpointEnvSetting+
	", `s3_use_path_style`, `skip_credentials_validation`, `skip_requesting_account_id`")}

// run has Terraform create, update and destroy the resources while nodes are being killed. The nodes encrypt
// data at rest, because buckets have no encryption configuration otherwise.
func (t *terraformTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	key, err := cluster.RunStandalone(ctx, cluster.Options{Binary: s.binary, Folder: s.runDir}, "config", "keygen")
	if err != nil {
		return nil, err
	}
	keyFile := filepath.Join(s.runDir, "encryption.key")
	if err := os.WriteFile(keyFile, []byte(key), 0o600); err != nil {
		return nil, err
	}
	encrypted := *s
	encrypted.nodeEnv = []string{"GRANARY_ENCRYPTION_KEY_FILE=" + keyFile}
	var resources string
	version, err := t.runOnCluster(ctx, &encrypted, func(w *clientSession, ctx context.Context) (err error) {
		// No object matches the filters of the notifications, so nothing is sent to this URL.
		if _, err := w.store.Nodes[0].RunCommand(ctx, "webhook", "set", "events", "http://127.0.0.1:9/"); err != nil {
			return err
		}
		for _, step := range []string{"account", "create", "update", "destroy"} {
			if resources, err = w.runStep(ctx, step); err != nil {
				return fmt.Errorf("%s: %w", step, err)
			}
		}
		return w.checkBucketsDestroyed(ctx)
	})
	return []string{version, t.settingsDoc, strings.TrimSpace(resources)}, err
}

// checkBucketsDestroyed checks that only the driver's own bucket is left.
func (s *clientSession) checkBucketsDestroyed(ctx context.Context) error {
	client, err := s.store.S3Client(0)
	if err != nil {
		return err
	}
	buckets, err := client.ListBuckets(ctx)
	if err == nil && len(buckets) != 1 {
		err = fmt.Errorf("buckets left after terraform destroy: %v", buckets)
	}
	return err
}
