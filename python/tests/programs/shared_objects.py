from harness import show


class Node:
    def __init__(self):
        self.edges = []


nodes = [Node() for _ in range(3)]
for number, node in enumerate(nodes):
    node.edges.append(nodes[number - 1])
index = {node: number for number, node in enumerate(nodes)}
start = nodes[1]


def neighbour():
    return index[start.edges[0]], start is nodes[1]


if __name__ == "__main__":
    show(neighbour)
