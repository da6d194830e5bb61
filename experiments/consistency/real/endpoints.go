package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/bench/cluster"
	"granary/bench/parallel"
)

// checkEndpoints runs the scenarios under a new prefix of the user's bucket, and then deletes their objects.
func (o *options) checkEndpoints(ctx context.Context) (results []result, description string, err error) {
	t := target{
		store:   store{system: "S3"},
		bucket:  o.bucket,
		written: new(sync.Map),
		prefix:  "consistency-" + strings.ToLower(rand.Text()) + "/",
	}
	description = fmt.Sprintf("bucket %s, prefix %s", t.bucket, t.prefix)
	for i, address := range strings.Split(o.endpoints, ",") {
		client, err := newClient(address)
		if err != nil {
			return nil, description, err
		}
		t.nodes = append(t.nodes, endpoint{name: fmt.Sprint("n", i+1), Core: client})
		description += fmt.Sprintf(", n%d = %s", i+1, address)
	}
	fmt.Fprintln(os.Stderr, "Using", description)

	limit := 2*(o.duration+o.settle) + 5*time.Minute
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("the store is too slow to finish in %v", limit))
	defer cancel()
	isNewBucket, err := t.ensureBucket(ctx)
	if err != nil {
		return nil, description, err
	}
	defer func() {
		// The cleanup also follows an interruption.
		limit := o.duration + time.Minute
		if ctx.Err() != nil {
			fmt.Fprintf(os.Stderr, "Cleaning up, for at most %v\n", limit)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		if failure := t.cleanUp(ctx, isNewBucket); failure != nil {
			err = errors.Join(err, fmt.Errorf("the cleanup failed, so delete what remains under %s in bucket %s: %w",
				t.prefix, t.bucket, failure))
		}
	}()

	if isNewBucket {
		sleep(ctx, o.settle) // for the other nodes to learn of it
	}
	if err := parallel.All(len(t.nodes), func(node int) error { return t.writeProbe(ctx, node) }); err != nil {
		return nil, description, err
	}
	results, err = o.runScenarios(ctx, t)
	return results, description, err
}

// newClient returns a client that never retries, with the credentials and the region of the environment.
func newClient(address string) (*minio.Core, error) {
	u, err := url.Parse(address)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || strings.TrimSuffix(address, "/") != u.Scheme+"://"+u.Host {
		return nil, fmt.Errorf("endpoint %q: want http://HOST[:PORT] or https://HOST[:PORT]", address)
	}
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	if id == "" || secret == "" {
		return nil, errors.New("there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	return minio.NewCore(u.Host, &minio.Options{
		Secure:     u.Scheme == "https",
		MaxRetries: 1,
		Creds:      credentials.NewStaticV4(id, secret, os.Getenv("AWS_SESSION_TOKEN")),
		Region:     cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), cluster.Region),
	})
}

// ensureBucket creates the bucket if it is missing. It finds that out with a listing, so that nothing is written with
// credentials that could not verify the cleanup.
func (t target) ensureBucket(ctx context.Context) (created bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	_, err = t.listObjects(ctx, false)
	if minio.ToErrorResponse(err).Code == minio.NoSuchBucket {
		created, err = true, t.nodes[0].MakeBucket(ctx, t.bucket, minio.MakeBucketOptions{})
	}
	if err != nil {
		return false, fmt.Errorf("open bucket %s at %s: %w", t.bucket, t.nodes[0].EndpointURL(), err)
	}
	return created, nil
}

// listObjects returns the objects under the prefix. It does not rely on the store to apply the prefix.
func (t target) listObjects(ctx context.Context, withVersions bool) (objects []minio.ObjectInfo, err error) {
	options := minio.ListObjectsOptions{Prefix: t.prefix, Recursive: true, WithVersions: withVersions}
	for object := range t.nodes[0].ListObjectsIter(ctx, t.bucket, options) {
		if object.Err != nil {
			return nil, object.Err
		}
		if strings.HasPrefix(object.Key, t.prefix) {
			objects = append(objects, object)
		}
	}
	return objects, ctx.Err()
}

// cleanUp deletes all objects and versions under the prefix, and optionally the bucket.
func (t target) cleanUp(ctx context.Context, removeBucket bool) error {
	client := t.nodes[0]
	removeAll := func(objects []minio.ObjectInfo) error {
		return parallel.Workers(sweepWorkers, len(objects), func(i int) error {
			options := minio.RemoveObjectOptions{VersionID: objects[i].VersionID}
			return client.RemoveObject(ctx, t.bucket, objects[i].Key, options)
		})
	}

	// The listings of the store may lag, so the keys are first deleted by name.
	var written []minio.ObjectInfo
	for key := range t.written.Range {
		written = append(written, minio.ObjectInfo{Key: key.(string)})
	}
	if err := removeAll(written); err != nil {
		return err
	}

	versioning, err := client.GetBucketVersioning(ctx, t.bucket)
	if err != nil { // many stores do not implement the request
		fmt.Fprintf(os.Stderr, "If the bucket has versioning, versions remain under %s. The store did not say: %v\n",
			t.prefix, err)
	}
	remaining, err := t.listObjects(ctx, versioning.Status != "")
	if err := errors.Join(err, removeAll(remaining)); err != nil {
		return err
	}
	if removeBucket {
		return client.RemoveBucket(ctx, t.bucket)
	}
	return nil
}
