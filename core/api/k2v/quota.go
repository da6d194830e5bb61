package k2v

import (
	"granary/core/service/quota"
	"granary/core/store/k2v"
)

// reserveQuota rejects writes that would exceed a quota, or reserves their size until done is called. Requests
// that only delete are always admitted.
func (r *request) reserveQuota(writes ...k2v.Write) (done func(), err error) {
	var size quota.Size
	for _, w := range writes {
		size.Bytes += w.EstimateQuotaBytes()
	}
	if r.Quotas == nil || size.Bytes == 0 {
		return func() {}, nil
	}
	return r.Quotas.Admit(r.ctx, quota.WriteRequest{Bucket: &r.bucket, Size: size})
}
