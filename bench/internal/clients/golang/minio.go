package main

import (
	"errors"
	"io"
	"net/url"
	"os"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

var minioGo = library{
	module: "github.com/minio/minio-go/v7",
	assumeRole: func(name, policy string) (bucket, error) {
		c, err := credentials.NewSTSAssumeRole(os.Getenv("AWS_ENDPOINT_URL"), credentials.STSAssumeRoleOptions{
			AccessKey: os.Getenv("AWS_ACCESS_KEY_ID"),
			SecretKey: os.Getenv("AWS_SECRET_ACCESS_KEY"),
			Policy:    policy,
		})
		if err != nil {
			return nil, err
		}
		return newMinioBucket(c, name)
	},
	webIdentity: func(name string) (bucket, error) {
		return newMinioBucket(credentials.NewIAM(os.Getenv("AWS_ENDPOINT_URL_STS")), name)
	},
	errorCode: func(err error) string {
		if e, ok := errors.AsType[credentials.ErrorResponse](err); ok {
			return e.STSError.Code
		}
		return minio.ToErrorResponse(err).Code
	},
}

type minioBucket struct {
	client *minio.Client
	name   string
}

func newMinioBucket(c *credentials.Credentials, name string) (bucket, error) {
	endpoint, err := url.Parse(os.Getenv("AWS_ENDPOINT_URL"))
	if err != nil {
		return nil, err
	}
	client, err := minio.New(endpoint.Host, &minio.Options{Creds: c, Secure: endpoint.Scheme == "https"})
	return minioBucket{client, name}, err
}

func (b minioBucket) put(key string, content io.ReadSeeker, size int64) error {
	_, err := b.client.PutObject(ctx, b.name, key, content, size, minio.PutObjectOptions{})
	return err
}

func (b minioBucket) get(key string, to io.Writer) error {
	object, err := b.client.GetObject(ctx, b.name, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer object.Close()
	_, err = io.Copy(to, object)
	return err
}

func (b minioBucket) list(prefix string) (keys []string, err error) {
	for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			return nil, o.Err
		}
		keys = append(keys, o.Key)
	}
	return keys, nil
}

func (b minioBucket) copy(from, to string) error {
	_, err := b.client.CopyObject(ctx, minio.CopyDestOptions{Bucket: b.name, Object: to},
		minio.CopySrcOptions{Bucket: b.name, Object: from})
	return err
}

func (b minioBucket) delete(keys []string) (err error) {
	objects := make(chan minio.ObjectInfo, len(keys))
	for _, key := range keys {
		objects <- minio.ObjectInfo{Key: key}
	}
	close(objects)
	for failure := range b.client.RemoveObjects(ctx, b.name, objects, minio.RemoveObjectsOptions{}) {
		err = errors.Join(err, failure.Err)
	}
	return err
}
