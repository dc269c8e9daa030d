export function total(prices: number[] | undefined): number {
  return prices!.reduce((sum, price) => sum + price, 0);
}
