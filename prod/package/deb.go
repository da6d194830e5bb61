package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"
)

// configFile is the configuration that the first installation copies to /etc/granary.
const configFile = "usr/share/granary/granary.toml"

// file is a file of an archive.
type file struct {
	path string // without a slash at its begin
	mode int64
	body []byte
}

// control is the description of the package.
const control = `Package: granary
Version: %s
Architecture: %s
Maintainer: The granary authors
Installed-Size: %d
Depends: systemd
Section: net
Priority: optional
Description: geo-distributed object store with the API of S3
 One program turns a handful of machines at several sites into one S3 endpoint
 that survives the loss of a site.
`

// writeDeb writes a package that installs these files.
//
// Source: deb(5): an ar archive of a version and two tar archives.
func writeDeb(w io.Writer, b build, list []file) error {
	var size int
	var sums strings.Builder
	for _, f := range list {
		size += len(f.body)
		fmt.Fprintf(&sums, "%x  %s\n", md5.Sum(f.body), f.path)
	}
	about := []file{
		{"control", 0o644, fmt.Appendf(nil, control, b.version, b.arch, size>>10)},
		{"md5sums", 0o644, []byte(sums.String())},
	}
	for _, script := range []string{"postinst", "prerm", "postrm"} {
		body, err := files.ReadFile("debian/" + script)
		if err != nil {
			return err
		}
		about = append(about, file{script, 0o755, body})
	}
	head, err := archive(about, b.time)
	if err != nil {
		return err
	}
	data, err := archive(list, b.time)
	if err != nil {
		return err
	}
	out := bytes.NewBufferString("!<arch>\n")
	for _, member := range []file{
		{path: "debian-binary", body: []byte("2.0\n")},
		{path: "control.tar.gz", body: head},
		{path: "data.tar.gz", body: data},
	} {
		fmt.Fprintf(out, "%-16s%-12d%-6d%-6d%-8s%-10d`\n", member.path, b.time.Unix(), 0, 0, "100644",
			len(member.body))
		out.Write(member.body)
		if len(member.body)%2 == 1 {
			out.WriteByte('\n')
		}
	}
	_, err = out.WriteTo(w)
	return err
}

// archive returns a compressed tar archive of files that belong to root, with their folders.
func archive(list []file, modified time.Time) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	entry := func(name string, kind byte, mode int64, body []byte) error {
		err := w.WriteHeader(&tar.Header{Typeflag: kind, Name: "./" + name, Mode: mode,
			Size: int64(len(body)), ModTime: modified, Format: tar.FormatGNU})
		if err == nil {
			_, err = w.Write(body)
		}
		return err
	}
	var folders []string
	for _, f := range list {
		for dir := path.Dir(f.path); dir != "."; dir = path.Dir(dir) {
			folders = append(folders, dir+"/")
		}
	}
	slices.Sort(folders)
	err := entry("", tar.TypeDir, 0o755, nil)
	for _, dir := range slices.Compact(folders) {
		err = errors.Join(err, entry(dir, tar.TypeDir, 0o755, nil))
	}
	for _, f := range list {
		err = errors.Join(err, entry(f.path, tar.TypeReg, f.mode, f.body))
	}
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return compress(out.Bytes())
}

// compress returns data as gzip, without a time.
func compress(data []byte) ([]byte, error) {
	var out bytes.Buffer
	w, err := gzip.NewWriterLevel(&out, gzip.BestCompression)
	if err == nil {
		_, err = w.Write(data)
	}
	if err == nil {
		err = w.Close()
	}
	return out.Bytes(), err
}
