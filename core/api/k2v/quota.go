package k2v

import (
	"granary/core/service/quota"
	"granary/core/store/k2v"
)

// admitWrites rejects writes that would exceed a quota, or reserves their size until done is called. Requests
// that only delete are always admitted.
func (c *call) admitWrites(writes ...k2v.Write) (done func(), err error) {
	var size quota.Size
	for _, w := range writes {
		size.Bytes += w.EstimateCharge()
	}
	if c.Quotas == nil || size.Bytes == 0 {
		return func() {}, nil
	}
	return c.Quotas.Admit(c.ctx, quota.Write{Bucket: &c.bucket, Size: size})
}
