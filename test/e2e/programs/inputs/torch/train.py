import sys

import torch

seed = int(sys.argv[1])
torch.manual_seed(seed)
x = torch.randn(256, 16)
y = torch.sin(x).sum(dim=1, keepdim=True)
model = torch.nn.Sequential(torch.nn.Linear(16, 32), torch.nn.Tanh(), torch.nn.Linear(32, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.02)
for step in range(50):
    optimizer.zero_grad()
    loss = torch.nn.functional.mse_loss(model(x), y)
    loss.backward()
    optimizer.step()
torch.save(model.state_dict(), f"model{seed}.pt")
print(f"loss {loss.item():.4f}")
