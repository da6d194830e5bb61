package s3test_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/sim/s3test"
)

// A cluster at a loopback address keeps an object although one of its nodes crashes. A test would call New or Run
// instead of Start and Close.
func Example() {
	c, err := s3test.Start(s3test.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	client, err := minio.New(strings.TrimPrefix(c.URL(s3test.AnyNode), "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(c.AccessKey, c.SecretKey, ""),
	})
	if err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	_, err = client.PutObject(ctx, s3test.Bucket, "greeting", strings.NewReader("hello"), 5, minio.PutObjectOptions{})
	if err != nil {
		log.Fatal(err)
	}
	c.Crash(0)
	object, err := client.GetObject(ctx, s3test.Bucket, "greeting", minio.GetObjectOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer object.Close()
	text, err := io.ReadAll(object)
	fmt.Println(string(text), err)
	// Output: hello <nil>
}

// A client acquires a lock, but is told that it has failed, because the SDK's retry finds the client's own write.
func ExampleCluster_LoseNextResponse() {
	c, err := s3test.Start(s3test.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	client, err := minio.New(s3test.Host, &minio.Options{
		Creds:     credentials.NewStaticV4(c.AccessKey, c.SecretKey, ""),
		Transport: c.Transport(s3test.AnyNode),
	})
	if err != nil {
		log.Fatal(err)
	}

	c.LoseNextResponse(nil)
	var ifAbsent minio.PutObjectOptions
	ifAbsent.SetMatchETagExcept("*")
	_, err = client.PutObject(context.Background(), s3test.Bucket, "lock", strings.NewReader("me"), 2, ifAbsent)
	fmt.Println("PUT:", minio.ToErrorResponse(err).Code)

	_, err = client.StatObject(context.Background(), s3test.Bucket, "lock", minio.StatObjectOptions{})
	fmt.Println("the lock exists:", err == nil)
	// Output:
	// PUT: PreconditionFailed
	// the lock exists: true
}
