# Every resource of the AWS provider for an S3 feature that granary has. shell/terraform.sh applies both
# revisions, so that each resource is created, updated where it can be, and destroyed.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "revised" { default = false }

provider "aws" {
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_requesting_account_id  = true
}

data "aws_caller_identity" "me" {}

resource "aws_s3_bucket" "site" {
  bucket        = "terraform-site"
  force_destroy = true
  tags          = var.revised ? { team = "web", stage = "live" } : { team = "ops", temporary = "" }
}

resource "aws_s3_bucket_ownership_controls" "site" {
  bucket = aws_s3_bucket.site.id
  rule { object_ownership = var.revised ? "ObjectWriter" : "BucketOwnerPreferred" }
}

resource "aws_s3_bucket_public_access_block" "site" {
  bucket              = aws_s3_bucket.site.id
  block_public_policy = var.revised
}

resource "aws_s3_bucket_acl" "site" {
  bucket = aws_s3_bucket_ownership_controls.site.bucket
  acl    = var.revised ? "private" : "public-read"
}

resource "aws_s3_bucket_policy" "site" {
  bucket = aws_s3_bucket.site.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { AWS = data.aws_caller_identity.me.arn }
      Action    = var.revised ? ["s3:GetObject", "s3:PutObject"] : ["s3:GetObject"]
      Resource  = "${aws_s3_bucket.site.arn}/*"
    }]
  })
}

resource "aws_s3_bucket_cors_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  cors_rule {
    id              = "uploads"
    allowed_origins = ["https://example.org"]
    allowed_methods = ["PUT", "POST"]
    allowed_headers = ["*"]
    expose_headers  = ["ETag"]
    max_age_seconds = var.revised ? 600 : 60
  }
  cors_rule {
    allowed_origins = ["*"]
    allowed_methods = ["GET"]
  }
}

resource "aws_s3_bucket_website_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  index_document { suffix = "index.html" }
  error_document { key = var.revised ? "404.html" : "error.html" }
  routing_rule {
    condition { key_prefix_equals = "docs/" }
    redirect { replace_key_prefix_with = "manual/" }
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  rule {
    apply_server_side_encryption_by_default { sse_algorithm = "AES256" }
    bucket_key_enabled       = !var.revised
    blocked_encryption_types = var.revised ? ["SSE-C"] : ["NONE"]
  }
}

resource "aws_s3_bucket_request_payment_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  payer  = "BucketOwner"
}

resource "aws_s3_bucket_notification" "site" {
  bucket = aws_s3_bucket.site.id
  queue {
    queue_arn     = "arn:aws:sqs:us-east-1:000000000000:events"
    events        = ["s3:ObjectCreated:*"]
    filter_prefix = "uploads/"
    filter_suffix = var.revised ? ".png" : ".jpg"
  }
  topic {
    id            = "deletions"
    topic_arn     = "arn:aws:sns:us-east-1:000000000000:events"
    events        = ["s3:ObjectRemoved:Delete", "s3:ObjectRemoved:DeleteMarkerCreated"]
    filter_prefix = "uploads/"
  }
}

resource "aws_s3_object" "page" {
  bucket        = aws_s3_bucket_ownership_controls.site.bucket
  key           = "index.html"
  content       = "hello"
  content_type  = "text/html"
  cache_control = "max-age=60"
  metadata      = { author = "anna" }
  acl           = var.revised ? "private" : "public-read"
  tags          = { revised = var.revised }
}

resource "aws_s3_object_copy" "page" {
  bucket            = aws_s3_bucket.site.id
  key               = "copy.html"
  source            = "${aws_s3_object.page.bucket}/${aws_s3_object.page.key}"
  tagging_directive = "REPLACE"
  tags              = { kind = "copy" }
}

resource "aws_s3_bucket" "vault" {
  bucket              = "terraform-vault"
  force_destroy       = true
  object_lock_enabled = true
}

resource "aws_s3_bucket_versioning" "vault" {
  bucket = aws_s3_bucket.vault.id
  versioning_configuration {
    status     = "Enabled"
    mfa_delete = "Disabled"
  }
}

resource "aws_s3_bucket_object_lock_configuration" "vault" {
  bucket = aws_s3_bucket_versioning.vault.bucket
  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = var.revised ? 2 : 1
    }
  }
}

resource "aws_s3_object" "record" {
  bucket                        = aws_s3_bucket_object_lock_configuration.vault.bucket
  key                           = "record"
  content                       = var.revised ? "second version" : "first version"
  object_lock_legal_hold_status = "ON"
  force_destroy                 = true
  lifecycle { ignore_changes = [object_lock_mode, object_lock_retain_until_date] } # set by the default retention
}

resource "aws_s3_bucket_lifecycle_configuration" "vault" {
  bucket                                 = aws_s3_bucket_versioning.vault.bucket
  transition_default_minimum_object_size = var.revised ? "varies_by_storage_class" : null
  rule {
    id     = "everything"
    status = "Enabled"
    filter {}
    expiration { expired_object_delete_marker = var.revised }
    abort_incomplete_multipart_upload { days_after_initiation = 7 }
    noncurrent_version_expiration {
      noncurrent_days           = 30
      newer_noncurrent_versions = 3
    }
  }
  rule {
    id     = "no filter"
    status = "Disabled"
    expiration { date = "2100-01-01T00:00:00Z" }
  }
  rule {
    id     = "prefix"
    status = "Enabled"
    filter { prefix = "logs/" }
    expiration { days = var.revised ? 60 : 30 }
  }
  rule {
    id     = "tags"
    status = "Enabled"
    filter {
      and { tags = { kind = "scratch", team = "ops" } }
    }
    expiration { days = 1 }
  }
  rule {
    id     = "size"
    status = "Enabled"
    filter { object_size_greater_than = 1000000 }
    expiration { days = 365 }
  }
  rule {
    id     = "transitions"
    status = "Enabled"
    filter { prefix = "archive/" }
    transition {
      days          = var.revised ? 30 : 0
      storage_class = "STANDARD_IA"
    }
    transition {
      days          = 90
      storage_class = "GLACIER"
    }
    noncurrent_version_transition {
      noncurrent_days           = 1
      newer_noncurrent_versions = 2
      storage_class             = "GLACIER_IR"
    }
  }
}
