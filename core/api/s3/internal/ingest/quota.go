package ingest

import (
	"errors"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/request"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Reservation holds the quota that one request has reserved for a write. Each call replaces the amount that was
// reserved before, except for Grow. The handler must call Release when the write has ended.
type Reservation struct {
	quotas   backend.Quotas
	request  *request.Request
	bucket   *bucket.Bucket
	releases []func() // one for each admitted amount
}

// NewReservation returns an empty reservation in the request's bucket.
func (in *Ingester) NewReservation(r *request.Request, a *access.Authorization) *Reservation {
	return &Reservation{quotas: in.Quotas, request: r, bucket: &a.Bucket}
}

// Release returns the reserved quota, if any.
func (res *Reservation) Release() {
	for _, release := range res.releases {
		release()
	}
	res.releases = nil
}

// admit checks a write against the quotas, and replaces the reservation with its size.
func (res *Reservation) admit(w quota.WriteRequest) error {
	res.Release()
	return res.admitMore(w)
}

// admitMore is like admit, but keeps the earlier reservation.
func (res *Reservation) admitMore(w quota.WriteRequest) error {
	if res.quotas == nil {
		return nil
	}
	w.Bucket = res.bucket
	release, err := res.quotas.Admit(res.request.Context, w)
	if err == nil {
		res.releases = append(res.releases, release)
	}
	return err
}

// Grow adds to the reservation of a write that replaces nothing.
func (res *Reservation) Grow(size quota.Size) error {
	return res.admitMore(quota.WriteRequest{Size: size})
}

// CheckGrowth returns the error that Grow would return now, and reserves nothing.
func (res *Reservation) CheckGrowth(size quota.Size) error {
	return res.admitMore(quota.WriteRequest{Size: size, DryRun: true})
}

// Reserve reserves a number of objects and bytes. replaces is the key that the write may overwrite, or empty.
func (res *Reservation) Reserve(replaces object.Key, objects, bytes int64) error {
	return res.admit(quota.WriteRequest{Replaces: replaces, Size: quota.Size{Objects: objects, Bytes: bytes}})
}

// ReserveObject reserves quota for an object of the given size at the request's key.
func (res *Reservation) ReserveObject(headers []object.Header, size int64) error {
	return res.Reserve(res.request.Key, 1, size+quota.ObjectMetadataBytes(res.bucket, res.request.Key, headers))
}

// ReservePart reserves quota for a part of a multipart upload.
func (res *Reservation) ReservePart(size int64) error {
	return res.Reserve("", 0, size+object.PartQuotaBytes(res.request.Key))
}

// ReserveMove charges a move within a bucket like an overwrite of its source, so that it needs no free quota
// unless the source is kept as a version. Failing that, it may fit as an overwrite of its target, as a repeated
// move does.
func (res *Reservation) ReserveMove(source *object.Info, headers []object.Header) error {
	size := quota.Size{Objects: 1, Bytes: source.Size + quota.ObjectMetadataBytes(res.bucket, res.request.Key, headers)}
	err := res.admit(quota.WriteRequest{Replaces: source.Key, Move: true, Size: size})
	if errors.Is(err, quota.ErrExceeded) {
		return res.ReserveObject(headers, source.Size)
	}
	return err
}

// ReserveWhenSourceFound wraps src.Check so that reserve is called with the size of the copy once its source object
// has been found.
func ReserveWhenSourceFound(src *object.CopySource, reserve func(size int64) error) {
	check := src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		size := info.Size
		if src.End > 0 {
			size = src.End - src.Start
		}
		return reserve(size)
	}
}
