import datetime, os, signal, sys, time
mode = sys.argv[1]
if mode == "import":
    import flash_attn  # noqa: F401
if mode == "exit":
    sys.exit(16)
import torch
import torch.distributed as dist
dist.init_process_group("gloo", timeout=datetime.timedelta(seconds=60))
group = dist.new_group(timeout=datetime.timedelta(seconds=5))
for step in range(1, 9):
    if step == 4 and dist.get_rank() == 1:
        if mode == "shape":
            torch.ones(2, 3) @ torch.ones(2, 3)
        if mode == "segv":
            os.kill(os.getpid(), signal.SIGSEGV)
        if mode == "timeout":
            time.sleep(99)
    dist.all_reduce(torch.ones(1), group=group)
    print(f"step: {step}  loss: 2.5")
