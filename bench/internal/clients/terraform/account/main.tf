# With its default settings, the provider looks up the account with STS, and sends requests for bucket tags to S3
# Control at ACCOUNT.HOST. The proxy is the node itself, which stands in for a wildcard DNS record.
variable "proxy" { type = string }
variable "team" { type = string }

provider "aws" {
  s3_use_path_style = true
  http_proxy        = var.proxy
}

resource "aws_s3_bucket" "tagged" {
  bucket = "terraform-tagged"
  tags   = { team = var.team }
}
