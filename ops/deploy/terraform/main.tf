# Renders what machines and the Helm chart need to form a Muster cluster. It creates nothing. See docs/operator/terraform.md.

terraform {
  required_version = ">= 1.3"
}

locals {
  # Each role gets only the secrets that it needs.
  secret_names = {
    controller = ["ca.crt", "ca.key", "controller-seed", "login-seed", "node-seed"]
    node       = ["ca.crt", "node-seed"]
    login      = ["ca.crt", "login-seed"]
  }
  options = {
    controller = try([for name, value in var.machines.controller_options : "--controller-option=${name}=${value}"], [])
    node       = try([for name, value in var.machines.agent_options : "--agent-option=${name}=${value}"], [])
    login      = []
  }
  has_secrets = nonsensitive(sensitive(var.secrets != null))
  cluster_file = yamlencode(merge(
    { partitions = [{ name = "main", nodes = "ALL", default = true }] }, yamldecode(var.configuration), { cluster_name = var.cluster_name },
  ))
  scripts = { for role, names in local.secret_names : role => templatefile("${path.module}/start.sh.tftpl", {
    role         = role
    machines     = var.machines
    names        = names
    secrets      = { for name in names : name => var.secrets[replace(name, "/[.-]/", "_")] if local.has_secrets }
    cluster_file = local.cluster_file
    options      = join(" ", [for option in local.options[role] : "'${replace(option, "'", "'\\''")}'"])
  }) if var.machines != null }
}

output "startup_scripts" {
  description = "A script for each role: controller, node and login. Run it as root at a machine's first boot."
  value       = local.scripts
  sensitive   = true
  precondition {
    condition     = var.machines == null || local.has_secrets != (try(var.machines.fetch_secret, null) != null)
    error_message = "Give either machines.fetch_secret or secrets."
  }
}

output "helm_values" {
  description = "Values for the chart. Give Helm a second file for anything else."
  value = var.kubernetes == null ? null : yamlencode({
    clusterName   = var.cluster_name
    image         = var.kubernetes.image
    configuration = { for name, section in yamldecode(var.configuration) : name => section if name != "cluster_name" }
    pools = { for name, p in var.kubernetes.pools : name => {
      maxNodes    = p.max_nodes, minNodes = p.min_nodes, cpus = p.cpus, memory = p.memory, gpus = p.gpus, gpuType = p.gpu_type
      tolerations = p.gpus > 0 ? [{ key = "nvidia.com/gpu", operator = "Exists" }] : []
    } }
    users        = [for u in var.kubernetes.users : { name = u.name, uid = u.uid, sshKeys = u.ssh_keys }]
    sharedVolume = { existingClaim = var.kubernetes.shared_claim, ephemeral = var.kubernetes.ephemeral_homes }
    login        = { ssh = { enabled = var.kubernetes.ssh_service != null, serviceType = coalesce(var.kubernetes.ssh_service, "ClusterIP") } }
    topology     = { enabled = var.kubernetes.topology }
  })
}
