// Command golang runs one step of a scenario with a Go library and temporary credentials:
//
//	golang sdk-go|minio-go STEP ARGUMENTS
//
// ../DESIGN.md describes the steps. The program is a module of its own, so that granary does not depend on the AWS
// SDK.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
)

const roleARNPrefix = "arn:aws:iam::000000000000:role/"

// bucket is one bucket, accessed through a library.
type bucket interface {
	put(key string, content io.ReadSeeker, size int64) error
	get(key string, to io.Writer) error
	list(prefix string) (keys []string, err error)
	copy(from, to string) error
	delete(keys []string) error
}

// library obtains temporary credentials in the ways that its documentation describes.
type library struct {
	module string
	// assumeRole exchanges the access key in the environment.
	assumeRole func(bucketName, sessionPolicy string) (bucket, error)
	// webIdentity exchanges the token in AWS_WEB_IDENTITY_TOKEN_FILE at AWS_ENDPOINT_URL_STS.
	webIdentity func(bucketName string) (bucket, error)
	// errorCode returns the S3 or STS code of an error, or "".
	errorCode func(error) string
}

var (
	ctx       = context.Background()
	libraries = map[string]library{"sdk-go": awsSDK, "minio-go": minioGo}
)

func main() {
	if len(os.Args) < 3 || libraries[os.Args[1]].module == "" {
		log.Fatal("usage: golang sdk-go|minio-go STEP ARGUMENTS")
	}
	if err := libraries[os.Args[1]].runStep(os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func (l library) version() string {
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if m.Path == l.module {
			return strings.TrimPrefix(m.Version, "v")
		}
	}
	return "unknown"
}

func (l library) runStep(step string, args []string) error {
	switch step {
	case "version":
		fmt.Println(l.version())
		return nil
	case "web-identity":
		return l.checkWebIdentity(args[0], args[1], args[2:])
	}
	name := os.Getenv("BUCKET")
	b, err := l.assumeRole(name, fmt.Sprintf(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:*",`+
		`"Resource":["arn:aws:s3:::%s","arn:aws:s3:::%[1]s/?/*"]}]}`, name))
	if err != nil {
		return err
	}
	// The access key itself may write this object, so the refusal shows that the session is in use.
	if err := l.expectRefusal(b, "outside"); err != nil {
		return err
	}
	if step == "put" {
		return putFolder(b, args[0], args[1])
	}
	keys, err := b.list(args[0] + "/")
	for i := 0; i < len(keys) && err == nil; i++ {
		switch name := strings.TrimPrefix(keys[i], args[0]+"/"); step {
		case "list":
			fmt.Println(name)
		case "get":
			err = download(b, keys[i], filepath.Join(args[1], name))
		case "copy", "move":
			err = b.copy(keys[i], args[1]+"/"+name)
		}
	}
	if err == nil && (step == "delete" || step == "move") {
		err = b.delete(keys)
	}
	return err
}

func (l library) expectRefusal(b bucket, key string) error {
	if err := b.put(key, strings.NewReader("x"), 1); l.errorCode(err) != "AccessDenied" {
		return fmt.Errorf("put %s: got %v, want AccessDenied", key, err)
	}
	return nil
}

func putFolder(b bucket, folder, prefix string) error {
	return filepath.Walk(folder, func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		return b.put(prefix+strings.TrimPrefix(path, folder), f, info.Size())
	})
}

func download(b bucket, key, path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(b.get(key, f), f.Close())
}
