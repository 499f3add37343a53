variable "cluster_name" {
  description = "The name of the Muster cluster. It cannot change later."
  type        = string
  validation {
    condition     = can(regex("^[a-z0-9_-]+$", var.cluster_name))
    error_message = "Use lower-case letters, digits, _ and -."
  }
}

variable "configuration" {
  description = "Further sections of the cluster file, as YAML. Without partitions, all nodes are in one."
  type        = string
  default     = "{}"
  validation {
    condition     = can(keys(yamldecode(var.configuration)))
    error_message = "Give a YAML mapping with at least one section, or leave the variable out."
  }
}

variable "machines" {
  description = "For the start-up scripts of virtual or physical machines."
  type = object({
    # The DNS names of the controllers. The first label of each must be that machine's host name.
    controllers = list(string)
    # Shell commands that install Muster, unless the machine's image has it.
    install = optional(string, "")
    # A shell command that prints the secret whose name is in $1. Without it, the variable "secrets" is used.
    fetch_secret = optional(string)
    # Options of muster-controller on controllers, and of muster-agent on compute nodes.
    controller_options = optional(map(string), {})
    agent_options      = optional(map(string), {})
  })
  default = null
  validation {
    condition     = var.machines == null || try(contains([1, 3, 5], length(var.machines.controllers)), false)
    error_message = "Name 1, 3 or 5 controllers."
  }
  validation {
    condition     = try(alltrue([for name in var.machines.controllers : can(regex("^[a-zA-Z][a-zA-Z0-9.-]*$", name))]), true)
    error_message = "Give the controllers' DNS names, which outlast their IP addresses."
  }
}

variable "secrets" {
  description = "The CA, and three seeds of at least 32 random characters. They end up in the state; machines.fetch_secret avoids that."
  type        = object({ ca_crt = string, ca_key = string, controller_seed = string, login_seed = string, node_seed = string })
  default     = null
  sensitive   = true
}

variable "kubernetes" {
  description = "For the values of the Helm chart. It makes its own secrets, which stay out of the state."
  type = object({
    image = string
    pools = map(object({ max_nodes = number, min_nodes = optional(number, 0), cpus = number, memory = string, gpus = optional(number, 0), gpu_type = optional(string, "") }))
    users = optional(list(object({ name = string, uid = number, ssh_keys = optional(list(string), []) })), [])
    # A ReadWriteMany claim for the home directories.
    shared_claim = optional(string, "")
    # Instead of shared_claim: home directories that are deleted with each pod.
    ephemeral_homes = optional(bool, false)
    # The type of the Service for SSH; none if unset.
    ssh_service = optional(string)
    topology    = optional(bool, false)
  })
  default = null
}
