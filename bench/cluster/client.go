package cluster

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// connectTimeout bounds the time to connect to a node.
const connectTimeout = 10 * time.Second

// DialS3 opens a TCP connection to the S3 endpoint of one node.
func (c *Cluster) DialS3(node int) (net.Conn, error) {
	if c.dial != nil {
		return c.dial(node, c.Nodes[node].S3)
	}
	return net.DialTimeout("tcp", c.Nodes[node].S3, connectTimeout)
}

// S3Client returns an S3 client for one node, with its own connection pool. The client never retries, so the
// caller observes every request. A request fails if the server sends no response headers within a minute.
func (c *Cluster) S3Client(node int) (*minio.Core, error) {
	dialer := net.Dialer{Timeout: connectTimeout}
	if c.SourceIP != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: c.SourceIP}
	}
	transport := &http.Transport{
		DialContext:           dialer.DialContext,
		MaxIdleConnsPerHost:   64,
		ResponseHeaderTimeout: time.Minute,
		DisableCompression:    true,
	}
	if c.dial != nil {
		transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
			return c.dial(node, address)
		}
	}
	client, err := minio.NewCore(c.Nodes[node].S3,
		&minio.Options{
			Region:          Region,
			Transport:       transport,
			MaxRetries:      1,
			TrailingHeaders: true,
			BucketLookup:    minio.BucketLookupPath,
			Creds:           credentials.NewStaticV4(c.Key.ID, c.Key.Secret, ""),
		})
	if err != nil {
		return nil, fmt.Errorf("client of %s: %w", c.Nodes[node].Name, err)
	}
	return client, nil
}
