package main

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	smithy "github.com/aws/smithy-go"
)

var awsSDK = library{
	module: "github.com/aws/aws-sdk-go-v2/service/s3",
	assumeRole: func(name, policy string) (bucket, error) {
		c, err := config.LoadDefaultConfig(ctx)
		c.Credentials = aws.NewCredentialsCache(stscreds.NewAssumeRoleProvider(sts.NewFromConfig(c),
			roleARNPrefix+"self", func(o *stscreds.AssumeRoleOptions) { o.Policy = &policy }))
		return newAWSBucket(c, name), err
	},
	webIdentity: func(name string) (bucket, error) {
		c, err := config.LoadDefaultConfig(ctx)
		return newAWSBucket(c, name), err
	},
	errorCode: func(err error) string {
		if e, ok := errors.AsType[smithy.APIError](err); ok {
			return e.ErrorCode()
		}
		return ""
	},
}

type awsBucket struct {
	client *s3.Client
	name   *string
}

func newAWSBucket(c aws.Config, name string) bucket {
	return awsBucket{s3.NewFromConfig(c, func(o *s3.Options) { o.UsePathStyle = true }), &name}
}

func (b awsBucket) put(key string, content io.ReadSeeker, _ int64) error {
	_, err := b.client.PutObject(ctx, &s3.PutObjectInput{Bucket: b.name, Key: &key, Body: content})
	return err
}

func (b awsBucket) get(key string, to io.Writer) error {
	out, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: b.name, Key: &key})
	if err != nil {
		return err
	}
	defer out.Body.Close()
	_, err = io.Copy(to, out.Body)
	return err
}

func (b awsBucket) list(prefix string) (keys []string, err error) {
	pages := s3.NewListObjectsV2Paginator(b.client, &s3.ListObjectsV2Input{Bucket: b.name, Prefix: &prefix})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		for _, o := range page.Contents {
			keys = append(keys, *o.Key)
		}
	}
	return keys, nil
}

func (b awsBucket) copy(from, to string) error {
	// The SDK leaves the encoding to its caller. url.PathEscape would keep a plus sign, which S3 reads as a space.
	source := *b.name + "/" + strings.ReplaceAll(url.QueryEscape(from), "+", "%20")
	_, err := b.client.CopyObject(ctx, &s3.CopyObjectInput{Bucket: b.name, Key: &to, CopySource: &source})
	return err
}

func (b awsBucket) delete(keys []string) error {
	for batch := range slices.Chunk(keys, 1000) {
		var request types.Delete
		for _, key := range batch {
			request.Objects = append(request.Objects, types.ObjectIdentifier{Key: &key})
		}
		out, err := b.client.DeleteObjects(ctx, &s3.DeleteObjectsInput{Bucket: b.name, Delete: &request})
		if err != nil {
			return err
		}
		if len(out.Errors) > 0 {
			return fmt.Errorf("delete %s: %s", aws.ToString(out.Errors[0].Key), aws.ToString(out.Errors[0].Message))
		}
	}
	return nil
}
