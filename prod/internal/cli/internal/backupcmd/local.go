package backupcmd

import (
	"context"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/prod/internal/backup/repository"
	"granary/prod/internal/network/outbound"
	"granary/prod/internal/storage/diskfs"
)

// probeTimeout limits the request that identifies an S3 endpoint.
const probeTimeout = 30 * time.Second

// explainLocal returns the reason why a destination would be lost together with the data, or "" if it finds none. It
// returns an error if an S3 server cannot be asked.
func explainLocal(ctx context.Context, location string, source backupapi.BackupSource) (string, error) {
	if (repository.Destination{Location: location}).IsS3() {
		id, err := fetchHostID(ctx, location)
		if err == nil && slices.Contains(source.HostIDs, id) {
			return "it is a bucket of this cluster", nil
		}
		return "", err
	}

	if kind := diskfs.FindFileSystem(location).Type; kind == "tmpfs" || kind == "ramfs" {
		return "it is on a file system in memory, which a restart erases", nil
	}
	id, err := diskfs.IdentifyFileSystem(location)
	if err != nil { // a new backup creates its directory, but not the parent
		id, err = diskfs.IdentifyFileSystem(filepath.Dir(filepath.Clean(location)))
	}
	if err == nil && slices.Contains(source.FileSystems, id) {
		return "it is on a file system that holds the node's data", nil
	}
	return "", nil
}

// fetchHostID returns the ID with which an S3 server identifies itself, even when it denies a request, or "". Unlike an
// address, the ID is the same through any proxy or host name.
func fetchHostID(ctx context.Context, url string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, url, nil)
	if err != nil || request.URL.User != nil {
		return "", err
	}
	client := outbound.NewHTTPClient()
	defer client.CloseIdleConnections()
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	return response.Header.Get("X-Amz-Id-2"), nil
}
