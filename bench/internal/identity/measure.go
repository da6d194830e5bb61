package identity

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/parallel"
	"granary/bench/report"
	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
)

const (
	bucketName      = "home"
	objectKey       = "u0/file"
	objectBytes     = 4 << 10
	requestsPerTurn = 300

	homePolicy = `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:*",` +
		`"Resource":"arn:aws:s3:::home/${aws:username}/*"}}`
	sessionPolicy = `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}`
)

// store is a cluster with a number of users.
type store struct {
	*cluster.Cluster
	users   int
	userKey cluster.AccessKey // belongs to the first user
}

// populate creates the users, and an access key and an object of the first.
func (s *store) populate(ctx context.Context) error {
	create := func(id string, c peopleapi.IdentityChange) error {
		return admin.CreateIdentity.Call(ctx, s.Nodes[0].AdminClient(time.Minute),
			peopleapi.CreateIdentityRequest{ID: id, IdentityChange: c}, nil)
	}
	fmt.Printf("creating %d users\n", s.users)
	err := create("group/family", peopleapi.IdentityChange{Policy: new(homePolicy)})
	if err == nil {
		err = parallel.Workers(16, s.users, func(i int) error {
			return create(fmt.Sprint("user/u", i), peopleapi.IdentityChange{AddGroups: []string{"family"}})
		})
	}
	if err != nil {
		return err
	}
	if s.userKey, err = s.Nodes[0].CreateKey(ctx, "laptop", "--user", "u0"); err != nil {
		return err
	}
	owner, err := s.S3Client(0)
	if err == nil {
		err = owner.MakeBucket(ctx, bucketName, minio.MakeBucketOptions{})
	}
	if err == nil {
		_, err = owner.Client.PutObject(ctx, bucketName, objectKey, bytes.NewReader(make([]byte, objectBytes)),
			objectBytes, minio.PutObjectOptions{})
	}
	return err
}

// measureTurn returns the CPU time of all nodes for one GET, in microseconds.
func (s *store) measureTurn(ctx context.Context, client *minio.Core) (float64, error) {
	before, err := s.Usage()
	for i := 0; i < requestsPerTurn && err == nil; i++ {
		var body io.ReadCloser
		if body, _, _, err = client.GetObject(ctx, bucketName, objectKey, minio.GetObjectOptions{}); err == nil {
			_, err = io.CopyN(io.Discard, body, objectBytes)
			body.Close()
		}
	}
	after, afterErr := s.Usage()
	return 1000 * report.Millis(after.CPU-before.CPU) / requestsPerTurn, errors.Join(err, afterErr)
}

// compareRequests compares GETs with temporary credentials and with their key, and those of a user among many and
// among few.
func compareRequests(ctx context.Context, few, many *store, rounds int) ([]comparison, error) {
	session, err := credentials.NewSTSAssumeRole("http://"+few.Nodes[0].S3,
		credentials.STSAssumeRoleOptions{AccessKey: few.Key.ID, SecretKey: few.Key.Secret, Policy: sessionPolicy})
	if err != nil {
		return nil, err
	}
	static := func(k cluster.AccessKey) *credentials.Credentials { return credentials.NewStaticV4(k.ID, k.Secret, "") }
	cases := []struct {
		store  *store
		creds  *credentials.Credentials
		client *minio.Core
		turns  []float64
	}{{store: few, creds: session}, {store: few, creds: static(few.Key)},
		{store: many, creds: static(many.userKey)}, {store: few, creds: static(few.userKey)}}
	for i, c := range cases {
		options := minio.Options{Creds: c.creds, Region: cluster.Region, MaxRetries: 1}
		if cases[i].client, err = minio.NewCore(c.store.Nodes[0].S3, &options); err != nil {
			return nil, err
		}
	}
	for range rounds {
		for i, c := range cases {
			micros, err := c.store.measureTurn(ctx, c.client)
			if err != nil {
				return nil, err
			}
			cases[i].turns = append(c.turns, micros)
		}
	}
	median := func(i int) float64 { return slices.Sorted(slices.Values(cases[i].turns))[rounds/2] }
	return []comparison{
		{"GET with temporary credentials and a session policy, µs", "their access key", median(0), median(1)},
		{fmt.Sprintf("GET among %d users, µs", many.users), fmt.Sprint(few.users, " users"), median(2), median(3)},
	}, nil
}

// compareIdleTime compares the CPU time per node and minute of two clusters that serve no requests.
func compareIdleTime(ctx context.Context, few, many *store, settle, idle time.Duration) (comparison, error) {
	var used [2][2]cluster.ResourceUsage // by time and store
	for i, wait := range []time.Duration{settle, idle} {
		err := harness.Sleep(ctx, wait)
		for j, s := range []*store{few, many} {
			if err == nil {
				used[i][j], err = s.Usage()
			}
		}
		if err != nil {
			return comparison{}, err
		}
	}
	perMinute := func(j int) float64 {
		return report.Millis(used[1][j].CPU-used[0][j].CPU) / idle.Minutes() / float64(len(few.Nodes))
	}
	return comparison{fmt.Sprintf("idle node with %d users, ms per minute", many.users),
		fmt.Sprint(few.users, " users"), perMinute(1), perMinute(0)}, nil
}
